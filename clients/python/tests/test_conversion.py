"""What an annotation accepts is sent, unless its meaning would change. tests/clients/values has ordinary values."""

import dataclasses
import datetime
import decimal
import enum
import functools
import random
import threading
import typing
import uuid
import zoneinfo
from collections.abc import Iterable

import disque
import disque.asyncio
import pydantic
from disque.testing import capture
from pydantic import BaseModel, Field
from servers import PATIENCE, eventually
from support import ServerTest
from workers import WorkerTest


class Patch(BaseModel):
    name: str | None = None
    email: str | None = None


class Charge(BaseModel):
    cents: int


class Refund(BaseModel):
    cents: int


class Fee(pydantic.BaseModel):
    cents: int


class Impostor(Fee):
    note: str

    __hash__ = None

    def __eq__(self, other):
        return self.cents == other.cents


class Tip(Charge):
    waiter: str


class Chargeback(Charge):
    pass


class Price(BaseModel):
    cents: int

    @pydantic.field_validator("cents")
    @classmethod
    def from_euros(cls, euros):
        return 100 * euros


class Event(BaseModel):
    id: uuid.UUID = Field(default_factory=uuid.uuid4)
    day: datetime.date = Field(default_factory=datetime.date.today)
    tags: list[str] = []
    note: str | None = None


class Colour(enum.Enum):
    RED = "red"
    BLUE = "blue"


class ConversionTest(ServerTest):
    def setUp(self):
        self.tasks = self.enter(capture())

    def task(self, annotation):
        def echo(value):
            return value

        echo.__annotations__ = {"value": annotation, "return": annotation}
        return disque.Worker("disque://nowhere.invalid").task(echo)

    def send(self, annotation, value):
        self.task(annotation).enqueue(value)
        return self.tasks.enqueued[-1].arguments["value"]

    def receive(self, annotation):
        """Decode the last job as a worker with this version of the type would."""
        return self.task(annotation)._named_arguments(self.tasks.enqueued[-1]._job)["value"]


class Examples(ConversionTest):
    def test_unset_fields_stay_unset(self):
        self.assertEqual(self.send(Patch, Patch(name="a")).model_dump(exclude_unset=True), {"name": "a"})
        self.assertEqual(self.tasks.enqueued[-1]._job.json(), {"value": {"name": "a"}})
        self.assertEqual(self.send(Patch, Patch(email=None)).model_dump(exclude_unset=True), {"email": None})

    def test_defaults_are_those_of_the_sender(self):
        event = Event()
        event.tags.append("changed in place")
        [copy] = self.send(list[Event], [event])
        self.assertEqual((copy, copy.model_fields_set), (event, set()))
        self.assertEqual(self.tasks.enqueued[-1]._job.json()["value"][0]["day"], event.day.isoformat())

    def test_a_value_that_would_change_is_refused(self):
        for annotation, value, message in (
            (Charge | Refund, Refund(cents=1), "as Charge, not as Refund"),
            (list[Charge], [Tip(cents=1, waiter="a")], r"\[0\] would arrive as Charge, not as Tip"),
            (list[Price], [Price(cents=5)], "cents would arrive changed"),
            (Fee, Impostor(cents=1, note="a"), "as Fee, not as Impostor"),
            (Price, Price(cents=5), "cents would arrive changed"),
            (Charge, Charge.model_construct(), "has no values"),
            (Charge | Chargeback, pydantic.create_model("Late", __base__=Chargeback)(cents=1), "not as Late"),
            (Charge | Chargeback, Chargeback(cents=1), "as Charge, not as Chargeback"),
            (Colour | (light := enum.Enum("Light", {"RED": "red"})), light.RED, "as Colour, not as Light"),
        ):
            self.assertRaisesRegex(TypeError, message, self.send, annotation, value)

    def test_a_serializer_that_sorts_makes_no_field_unset(self):
        class Line(Charge):
            count: int = 1

        in_order = pydantic.PlainSerializer(lambda lines: sorted(lines, key=lambda line: line.cents))
        first, _ = self.send(typing.Annotated[list[Line], in_order], [Line(cents=2), Line(cents=1, count=5)])
        self.assertEqual(first.model_dump(exclude_unset=True), {"cents": 1, "count": 5})

    def test_fields_stay_unset_beside_a_default_that_changes(self):
        class Traced(Patch):
            trace: uuid.UUID = Field(default_factory=uuid.uuid4, exclude=True)
            count: int = 1

        self.assertEqual(self.send(Traced, Traced(name="a")).model_fields_set, {"name"})

    def test_what_an_untyped_part_would_flatten_is_refused(self):
        record = dataclasses.make_dataclass("Record", [("details", dict)])
        model = pydantic.create_model("Model", __config__={"extra": "allow"}, id=(int, 1))
        for value in (decimal.Decimal(1), Colour.RED, datetime.date.min, {1}, Charge(cents=1), {1: 2}):
            for annotation, sent in ((dict[int, typing.Any], {1: value}), (record, record({"a": value}))):
                self.assertRaisesRegex(TypeError, "an item of .* would arrive.*annotate", self.send, annotation, sent)
        self.assertRaisesRegex(TypeError, "sum would arrive as str", self.send, model, model(sum=decimal.Decimal(1)))
        self.assertEqual(self.send(record, record({"a": (1, None, {"b": 0.5})})), record({"a": [1, None, {"b": 0.5}]}))

    def test_a_flattened_result_is_stored_and_logged_once(self):
        @disque.Worker("disque://nowhere.invalid").task
        def total() -> dict[int, typing.Any]:
            return {1: decimal.Decimal(1)}

        handles = [total.enqueue(), total.enqueue()]
        with self.assertLogs("disque.worker") as logs:
            self.tasks.run()
        self.assertEqual(([each.result() for each in handles], len(logs.output)), ([{1: "1"}] * 2, 1))

    def test_a_task_without_the_annotation_sees_no_marker(self):
        self.send(Event, event := Event())
        expected = event.model_dump(mode="json", exclude_none=True)
        for value in (self.receive(dict), self.tasks.enqueued[-1]._job.json()["value"]):
            self.assertEqual((value, set(map(type, value))), (expected, {str}))
        self.assertEqual(self.send(dict, own := {"$disque.unset": ["mine"]}), own)

    def test_a_result_that_would_change_is_discarded(self):
        @disque.Worker("disque://nowhere.invalid").task
        def settle() -> Charge | Refund:
            return Refund(cents=1)

        handle = settle.enqueue()
        with self.assertLogs("disque.worker") as logs:
            self.tasks.run()
        self.assertIn("not as Refund", logs.output[0])
        self.assertRaisesRegex(disque.NoResult, "not as Refund", handle.result)

    def test_values_that_equality_alone_would_refuse(self):
        class Guarded(BaseModel):
            _lock = pydantic.PrivateAttr(default_factory=threading.Lock)
            numbers: Iterable[int]

        repeated = datetime.datetime(2030, 10, 27, 2, 30, tzinfo=zoneinfo.ZoneInfo("Europe/Berlin"), fold=1)
        self.assertEqual(self.send(datetime.datetime, repeated).timestamp(), repeated.timestamp())
        self.assertEqual(list(self.send(Guarded, Guarded(numbers=[1, 2])).numbers), [1, 2])
        self.assertEqual(list(self.send(Iterable[Charge], iter([Charge(cents=1)]))), [Charge(cents=1)])
        self.assertEqual(self.send(uuid.UUID, str(uuid.UUID(int=1))), uuid.UUID(int=1))
        self.assertEqual(self.send(Charge, {"cents": "1"}), Charge(cents=1))

    def test_a_field_that_the_worker_does_not_know_leaves_the_job_for_a_newer_one(self):
        class Newer(Charge):
            currency: str = "EUR"

        class Lenient(Charge, extra="ignore"):
            pass

        @dataclasses.dataclass
        class Plain:
            cents: int

        class Typed(typing.TypedDict):
            cents: decimal.Decimal

        self.send(dict[str, list[Newer]], {"a": [Newer(cents=1, currency="USD")]})
        for older in (Charge, Plain, Typed):
            with self.assertRaisesRegex(disque.NeedsNewerWorker, "unexpected field 'currency'"):
                self.receive(dict[str, list[older]])
        self.assertEqual(self.receive(dict[str, list[Lenient]]), {"a": [Lenient(cents=1)]})
        self.send(Newer, Newer(cents=1))
        self.assertEqual(self.receive(Charge), Charge(cents=1))

    def test_a_decorator_may_supply_an_argument(self):
        def with_database(function):
            return functools.wraps(function)(lambda *args, **kwargs: function(*args, database="db", **kwargs))

        def required(id: uuid.UUID, database, count=2):
            return [id.int, database, count]

        def optional(id: uuid.UUID, database=None, count=2):
            return [id.int, database, count]

        for function in (required, optional):
            task = disque.Worker("disque://nowhere.invalid").task(with_database(function))
            handles = [task.enqueue(uuid.UUID(int=1)), task.enqueue(uuid.UUID(int=1), count=3)]
            self.tasks.run()
            self.assertEqual([each.result() for each in handles], [[1, "db", 2], [1, "db", 3]])
            self.assertRaises(TypeError, task.enqueue, uuid.UUID(int=1), colour="red")

    def test_an_annotation_may_name_what_is_defined_later_or_only_for_type_checkers(self):
        code = "@worker.task\ndef task(a: Missing, b: list[Missing] | None, c: list[Later]) -> Missing: pass"
        exec(code, names := {"worker": disque.Worker("disque://nowhere.invalid")})
        names["Later"] = Colour
        names["task"].enqueue(1, [2], [Colour.RED])
        self.assertEqual(self.tasks.calls(names["task"]), [{"a": 1, "b": [2], "c": [Colour.RED]}])


class Threads(WorkerTest):
    def task(self, annotation, worker=None):
        async def pay(charge):
            return charge.cents

        pay.__annotations__ = {"charge": annotation}
        return (worker or disque.Worker(self.node.address)).task(pay)

    def test_a_plain_job_may_have_more_fields_whatever_its_options(self):
        self.task(Charge, self.worker)
        self.start()
        body = '{"charge": {"cents": 5, "more": 1}}'
        self.assertEqual(self.disque.call("pay", body, ttl=7 * 86_400, max_deliveries=3), b"5")

    def test_a_typed_job_with_more_fields_fails_after_the_deploy_window(self):
        self.task(Charge, self.worker)
        self.start()
        newer, tip = self.task(Tip), Tip(cents=5, waiter="a")
        handles = [newer.enqueue(tip), *newer.enqueue_many([(tip,)]), newer.using(key="k").after([]).enqueue(tip)]
        eventually(lambda: all("field 'waiter'" in (each.status().error or "") for each in handles), "they wait")
        self.worker.deploy_window = 0.001
        for each in handles:
            self.assertRaisesRegex(disque.JobFailed, "field 'waiter'", each.result, PATIENCE)

    def test_a_result_is_filtered_or_replaced_with_the_reason(self):
        class User(BaseModel):
            name: typing.Annotated[str, pydantic.BeforeValidator(lambda name: name.strip())]

        runs = []

        @self.worker.task
        def load(row) -> User:
            runs.append(row)
            return row | {"password": "hunter2"}

        self.start()
        self.assertEqual(self.disque.call("load", '{"row": {"name": "a"}}'), b'{"name":"a"}')
        self.assertIsNone(self.disque.call("load", '{"row": {}}'))
        for row, why in (({}, "name: Field required"), ({"name": 1}, "strip"), ({"name": "a" * 70_000}, "the limit")):
            self.assertRaisesRegex(disque.NoResult, why, (handle := load.enqueue(row)).result)
            self.assertNotIn("hunter2", repr(self.disque.command("SHOW", handle.id)))
            self.assertIsNone(self.disque.command("WAITJOB", handle.id)[0][3])
        self.assertEqual(len(runs), 5)


class Asyncio(Threads):
    package = disque.asyncio


class Generator:
    """Makes random types, each with a function that makes its values.

    `is_risky` notes whether a type has something that JSON may not carry, so that a refusal is right.
    """

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.is_risky = self.has_subclass = False
        self.count = 0

    def type(self, depth):
        kinds = [self.scalar, self.model, self.model, self.dataclass, self.collection, self.union]
        return self.random.choice(kinds if depth else [self.scalar])(depth - 1)

    def scalar(self, depth):
        number = functools.partial(self.random.randrange, 1000)
        return self.random.choice(
            [
                (int, number),
                (str, lambda: f"é{number()}"),
                (decimal.Decimal, lambda: decimal.Decimal(number()) / 100),
                (uuid.UUID, lambda: uuid.UUID(int=number())),
                (datetime.date, lambda: datetime.date.fromordinal(700_000 + number())),
                (Colour, lambda: self.random.choice(list(Colour))),
            ]
        )

    def collection(self, depth):
        kind, make = self.type(depth)
        return self.random.choice(
            [
                (list[kind], lambda: [make() for _ in range(self.random.randrange(3))]),
                (tuple[kind, int], lambda: (make(), 1)),
                (dict[int, kind], lambda: {2: make(), 1: make()}),
                (kind | None, lambda: self.random.choice([None, make()])),
            ]
        )

    def union(self, depth):
        self.is_risky = True
        members = [self.model(min(depth, 0)) for _ in range(2)]
        return members[0][0] | members[1][0], lambda: self.random.choice(members)[1]()

    def dataclass(self, depth):
        fields = {name: self.type(depth) for name in "ab"}
        kind = dataclasses.make_dataclass(self.name(), [(name, each) for name, (each, _) in fields.items()])
        return kind, lambda: kind(**{name: make() for name, (_, make) in fields.items()})

    def model(self, depth):
        fields, makers = {}, {}
        for name in "abc"[: self.random.randint(1, 3)]:
            kind, make = self.type(depth)
            default = self.random.choice([{}, {"default": None}, {"default": make()}, {"default_factory": make}])
            key = self.random.choice([name, name.upper()])
            if self.is_rare() and kind is int:
                kind = typing.Annotated[int, pydantic.AfterValidator(lambda number: 100 * number)]
            fields[name] = kind | None, Field(alias=key, **default)
            makers[key] = make, not default
        config = {"extra": self.random.choice([None, "forbid", "allow"])}
        made = declared = pydantic.create_model(self.name(), __config__=config, **fields)
        if self.is_rare():
            self.has_subclass = True
            made = pydantic.create_model(self.name(), __base__=declared, more=(int, 1))

        def instance():
            return made(**{key: make() for key, (make, is_needed) in makers.items() if is_needed or self.is_likely()})

        return declared, instance

    def name(self):
        self.count += 1
        return f"Type{self.count}"

    def is_likely(self):
        return self.random.random() < 0.5

    def is_rare(self):
        self.is_risky |= (is_rare := self.random.random() < 0.05)
        return is_rare


def described(value, *, with_unset=True):
    """All that a task can see of a value, in a form that `==` compares exactly."""
    describe = functools.partial(described, with_unset=with_unset)
    if isinstance(value, BaseModel):
        return type(value), with_unset and value.model_fields_set, describe(dict(value))
    if dataclasses.is_dataclass(value):
        return type(value), describe(vars(value))
    if isinstance(value, dict):
        return {key: describe(each) for key, each in value.items()}
    return type(value), [describe(each) for each in value] if isinstance(value, (list, tuple)) else value


class Property(ConversionTest):
    def test_generated_values_arrive_equal_or_are_refused(self):
        arrived = refused = 0
        for seed in range(100):
            generator = Generator(seed)
            annotation, make = generator.model(2)
            task = self.task(annotation)
            for value in [make() for _ in range(3)]:
                try:
                    handle = task.enqueue(value)
                except TypeError as error:
                    self.assertTrue(generator.is_risky, f"seed {seed}: {error}")
                    refused += 1
                    continue
                self.tasks.run()
                argument, result = self.tasks.enqueued[-1].arguments["value"], handle.result()
                self.assertEqual(described(argument), described(value), f"seed {seed}")
                # A result names no unset fields, and its subclass is filtered down to its annotation.
                if not generator.has_subclass:
                    self.assertEqual(*(described(each, with_unset=False) for each in (result, value)), f"seed {seed}")
                arrived += 1
        self.assertGreater(arrived, 2 * refused)
        self.assertGreater(refused, 0)
