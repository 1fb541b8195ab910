"""An argument arrives as it was sent, or `enqueue` refuses it. tests/clients/values sends values between languages."""

import dataclasses
import datetime
import enum
import functools
import operator
import random
import uuid
from collections.abc import Iterable, Mapping, Sequence
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, NewType, NotRequired, TypedDict

import disque
import pydantic
from pydantic import BaseModel, Field
from test_conversion import Charge, Colour, ConversionTest, described

OrderId = NewType("OrderId", int)
Level = enum.IntEnum("Level", "LOW HIGH")
Size = enum.StrEnum("Size", "SMALL")
type Tree = int | list[Tree]
type Pair[T] = dict[str, T]
DAY = datetime.date(2027, 3, 1)


class Order(TypedDict):
    id: int
    note: NotRequired[str]


class PlainJson(ConversionTest):
    def test_a_value_of_another_type_is_refused(self):
        for annotation, value, message in (
            (int, "1", "'value' does not fit its annotation: it has a str where an int belongs"),
            (bool, "false", "a str where a bool belongs"),
            (bool, 2, "an int where a bool"),
            (int, 1.5, "a float where an int"),
            (float, "1.5", "a str where a float"),
            (str, 7, "an int where a str"),
            (int | None, "1", "a str where an int or None"),
            (OrderId, "1", "a str"),
            (Annotated[int, "id"], "1", "a str"),
            (Literal["a", "b"], "c", "a str where one of 'a', 'b'"),
            (list[str], "abc", "a str where a list"),
            (list[int], [1, "2"], "a str where an int"),
            (list[int] | None, ["2"], "a str where an int"),
            (dict[str, list[int]], {"a": [True, {}]}, "a dict where an int"),
            (Mapping[str, Any], [], "a list where a dict"),
            (Order, {"id": "1"}, "a str where an int"),
            (list[Order], [{"id": 1, "note": 1}], "an int where a str"),
            (Tree, [1, [["1"]]], "a str"),
            (Pair[int], [], "a list where a dict"),
        ):
            with self.subTest(annotation):
                self.assertRaisesRegex(TypeError, message, self.send, annotation, value)
        self.assertEqual(self.tasks.enqueued, [])

    def test_so_is_one_among_variadic_arguments(self):
        task = disque.Worker().task(queue="q")(total)
        self.assertRaisesRegex(TypeError, "'numbers' does not fit", task.enqueue, 1, "2")
        self.assertRaisesRegex(TypeError, "'flags' does not fit", task.enqueue, exact="false")
        task.enqueue(1, 2, exact=False)

    def test_ordinary_values_are_accepted(self):
        for annotation, value, *arrives in (
            (float, 1),
            (list[float], [1, 1.5]),
            (int, True),
            (int, 2.0),
            (bool, 0),
            (bool, 1),
            (int, Level.HIGH),
            (str, Size.SMALL),
            (Literal["small"], Size.SMALL),
            (int | str, "1"),
            (list[int], (1, 2), [1, 2]),
            (list[int] | list[str], ["a"]),
            (list, [1, "a", None]),
            (Sequence[str], "abc"),
            (Iterable[str], {"a": 1}),
            (Order, {"id": 1}),
            (Order, {"id": 1, "more": None}),
            (Tree, [1, [[2]]]),
            (Pair[int], {"a": 1}),
            (Any, "1"),
            (object, 1),
            ("OnlyForTypeCheckers", "1"),
        ):
            with self.subTest(annotation):
                self.assertEqual(self.send(annotation, value), arrives[0] if arrives else value)

    def test_the_default_is_accepted_whatever_its_type(self):
        def export(limit: int = "all"):
            pass

        disque.Worker().task(export).enqueue("all")
        self.assertEqual(self.tasks.enqueued[0].arguments, {"limit": "all"})

    def test_a_worker_runs_the_jobs_that_an_earlier_release_has_queued(self):
        self.send(Any, "1")
        self.assertEqual(self.receive(int), "1")


def total(*numbers: int, **flags: bool):
    pass


class Purge(BaseModel):
    table: str = "logs"
    dry_run: bool = Field(False, exclude=True)
    skipped: list[str] = Field(default_factory=list, exclude=True)


class FieldsThatAreNotSent(ConversionTest):
    def test_one_that_would_lose_its_value_is_refused(self):
        class Sometimes(BaseModel):
            dry_run: bool = Field(False, exclude_if=bool)

        class Forgetful(BaseModel):
            dry_run: bool = False

            @pydantic.model_serializer
            def write(self):
                return {}

        @dataclasses.dataclass
        class Plain:
            dry_run: Annotated[bool, Field(exclude=True)] = False

        class Typed(TypedDict):
            day: datetime.date
            dry_run: NotRequired[Annotated[bool, Field(exclude=True)]]

        for annotation, value in (
            *((kind, kind(dry_run=True)) for kind in (Purge, Sometimes, Forgetful, Plain)),
            (Purge, {"dry_run": True}),
            (dict[int, list[Purge]], {1: [Purge(), Purge(dry_run=True)]}),
            (Typed, {"day": DAY, "dry_run": True}),
        ):
            with self.subTest(annotation):
                self.assertRaisesRegex(TypeError, "dry_run is left out of the JSON", self.send, annotation, value)
        purge = Purge()
        purge.skipped.append("users")
        self.assertRaisesRegex(TypeError, "skipped is left out", self.send, Purge, purge)

    def test_one_that_arrives_anyway_is_accepted(self):
        class Derived(Charge):
            euros: float = Field(0, exclude=True)

            @pydantic.model_validator(mode="after")
            def derive(self):
                self.euros = self.cents / 100
                return self

        for value in (Purge(), Purge(dry_run=False), Derived(cents=150)):
            self.assertEqual(self.send(type(value), value), value)

    def test_a_result_may_leave_it_out(self):
        @disque.Worker().task
        def plan() -> Purge:
            return Purge(dry_run=True)

        handle = plan.enqueue()
        self.tasks.run()
        self.assertEqual(handle.result(), Purge())


class Unions(ConversionTest):
    def test_a_value_that_another_member_would_take_is_refused(self):
        for annotation, value, message in (
            (str | Decimal, Decimal("9.90"), "the value would arrive as str, not as Decimal: .*union"),
            (list[str | datetime.date], [DAY], r"\[0\] would arrive as str, not as date"),
            (Decimal | str, "7", "as Decimal, not as str"),
            (uuid.UUID | str, "0" * 32, "would arrive"),
            (list[int] | set[int], {1}, "as list, not as set"),
            (dict[str | int, int], {1: 1}, "would arrive changed"),
            (dict[str | int, int], {1: 1, "1": 2}, "would arrive changed"),
        ):
            with self.subTest(annotation):
                self.assertRaisesRegex(TypeError, message, self.send, annotation, value)

    def test_other_values_of_such_a_union_are_accepted(self):
        for annotation, value, *arrives in (
            (str | Decimal, "free"),
            (int | Decimal, Decimal("9.90")),
            (Decimal | None, Decimal("9.90")),
            (str | Path, Path("a"), "a"),
            (uuid.UUID | str, str(uuid.UUID(int=1)), uuid.UUID(int=1)),
            (str | Size, Size.SMALL),
        ):
            with self.subTest(annotation):
                self.assertEqual(self.send(annotation, value), arrives[0] if arrives else value)


#: Each has values whose JSON another one accepts too.
SCALARS = {
    int: [0, 1, 20270301, 2**60],
    float: [0.5, 1.0],
    bool: [True],
    str: ["a", "1", "false", "red", "2027-03-01", "0" * 32],
    Decimal: [Decimal(1), Decimal("0.1")],
    uuid.UUID: [uuid.UUID(int=1)],
    datetime.date: [DAY],
    datetime.datetime: [datetime.datetime(2027, 3, 1), datetime.datetime(2027, 3, 1, 8, tzinfo=datetime.UTC)],
    datetime.timedelta: [datetime.timedelta(1)],
    Colour: [Colour.RED],
}


def generate(random, depth, risks):
    """Return a type and a value. `risks` gets what may make a refusal right."""
    shape = random.choice(["list", "set", "map", "keys", "union", "union", "model"]) if depth else "scalar"
    if shape == "scalar":
        kind = random.choice(list(SCALARS))
        return kind, random.choice(SCALARS[kind])
    kind, value = generate(random, 0 if shape in ("set", "keys") else random.randrange(depth), risks)
    if shape in ("union", "keys"):
        risks.add(shape)
        members = [kind, generate(random, random.randrange(depth) * (shape == "union"), risks)[0]]
        kind = functools.reduce(operator.or_, random.sample(members, 2))
    if shape == "model":
        field = Field(None, exclude=random.random() < 0.3)
        risks.update(["excluded"] * field.exclude)
        model = pydantic.create_model("Model", a=(kind | None, field))
        return model, model(a=value)
    return {
        "list": lambda: (list[kind], [value]),
        "set": lambda: (set[kind], {value}),
        "map": lambda: (dict[str, kind], {"a": value}),
        "keys": lambda: (dict[kind, int], {value: 1}),
        "union": lambda: (kind, value),
    }[shape]()


def without_types_of_numbers(description):
    """An integer may arrive as an equal float or `Decimal`, and the other way round."""
    if isinstance(description, dict):
        return {key: without_types_of_numbers(each) for key, each in description.items()}
    if isinstance(description, (list, tuple)):
        return [without_types_of_numbers(each) for each in description]
    return int if description in (bool, float, Decimal) else description


class Property(ConversionTest):
    def test_generated_values_arrive_equal_or_are_refused(self):
        refused = 0
        for seed in range(600):
            annotation, value = generate(random.Random(seed), 1 + seed % 3, risks := set())
            with self.subTest(seed=seed, annotation=annotation, value=value):
                try:
                    copy = self.send(annotation, value)
                except TypeError as error:
                    self.assertTrue(risks, error)
                    refused += 1
                    continue
                self.assertEqual(*(without_types_of_numbers(described(each)) for each in (copy, value)))
        self.assertIn(refused, range(1, 150))
