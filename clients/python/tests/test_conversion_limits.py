"""Results that do not fit their annotation, and numbers that JSON does not have."""

import dataclasses
import datetime
import math
import threading
import types
import typing

import disque
import pydantic
from pydantic import BaseModel, Field
from test_conversion import Charge, ConversionTest, Patch, Refund


class Reading(BaseModel, frozen=True):
    value: float | None


class Total(typing.TypedDict):
    day: datetime.date
    count: int


class ResultsThatDoNotFit(ConversionTest):
    DAY = datetime.date(2027, 3, 1)
    ROW = types.MappingProxyType({"day": "2027-03-01", "count": None})

    def result(self, annotation, value):
        def load():
            return value

        load.__annotations__ = {"return": annotation}
        handle = disque.Worker("disque://nowhere.invalid").task(load).enqueue()
        self.tasks.run()
        return handle.result()

    def test_only_the_declared_fields_are_stored(self):
        class Model(BaseModel):
            day: datetime.date
            count: int
            password: str = Field("", exclude=True)

        plain = dataclasses.make_dataclass("Plain", [("day", datetime.date), ("count", int)])
        for annotation in (Total, Total | None, Model, plain, pydantic.RootModel[Total]):
            for day in (self.DAY, self.DAY.isoformat()):
                row = {"day": day, "count": None, "password": "hunter2", "lock": threading.Lock()}
                self.assertEqual(self.result(annotation, row), self.ROW)
        self.assertEqual(self.result(plain, plain(self.DAY, None)), self.ROW)
        self.assertEqual(self.result(Model, Model.model_construct(day=self.DAY, count=None, password="x")), self.ROW)

    def test_nested_objects_are_filtered_too(self):
        class Tree(BaseModel):
            total: Total
            children: list[Tree] = []
            more: dict = {}

        class Pair(typing.NamedTuple):
            name: str
            total: Total

        for annotation, around in (
            (list[Total], lambda row: [row, None]),
            (typing.Sequence[Total], lambda row: [row]),
            (dict[str, list[Total]], lambda row: {"a": [row]}),
            (tuple[dict, Total], lambda row: [{"any": 1}, row]),
            (tuple[Total, ...], lambda row: [row, row]),
            (Pair, lambda row: ["a", row]),
            (Tree, lambda row: {"total": row, "children": [{"total": row}], "more": {"any": [{"a": 1}]}}),
        ):
            self.assertEqual(self.result(annotation, around(self.ROW | {"password": "x"})), around(self.ROW))

    def test_a_field_may_be_missing_or_have_another_type(self):
        for row in ({}, {"count": 1}, {"day": "soon", "count": 1.5}, {"day": None, "count": {"a": [1]}}):
            self.assertEqual(self.result(Total, row), row)
        self.assertEqual(self.result(list[datetime.date], [self.DAY, None]), ["2027-03-01", None])

    def test_a_literal_field_selects_the_member_of_a_union(self):
        guest = pydantic.create_model("Guest", kind=(typing.Literal["guest"], ...), id=(int, ...))
        staff = pydantic.create_model("Staff", kind=(typing.Literal["staff"], ...), id=(int, ...), pay=(int, ...))
        for annotation in (guest | staff, typing.Annotated[guest | staff, Field(discriminator="kind")]):
            row = {"kind": "guest", "id": None}
            self.assertEqual(self.result(annotation, row | {"pay": 1}), row)

    def test_aliases_and_allowed_extra_fields_stay(self):
        class Open(BaseModel, extra="allow"):
            user_id: int = Field(alias="userId")

        class Aliased(BaseModel):
            a: int = Field(validation_alias=pydantic.AliasChoices("b", pydantic.AliasPath("c", 0)))

        self.assertEqual(self.result(Open, row := {"userId": None, "more": 1}), row)
        self.assertEqual(self.result(Aliased, {"c": [None], "d": 1}), {"c": [None]})

    def test_what_cannot_be_filtered_is_not_stored(self):
        login = pydantic.create_model("Login", id=(int, ...), password=(pydantic.SecretStr, ...))
        for annotation, value in (
            (Total, {"error": "not found"}),
            (Total, [dict(self.ROW)]),
            (list[Total], dict(self.ROW)),
            (Charge, Refund(cents=1)),
            (login, {"id": None, "password": "hunter2"}),
            (Total, {"day": self.DAY, "count": math.nan}),
        ):
            with self.assertLogs("disque.worker"):
                self.assertRaisesRegex(disque.NoResult, "does not fit", self.result, annotation, value)


class NonFiniteNumbers(ConversionTest):
    def test_one_that_would_arrive_as_none_is_refused(self):
        for number in (math.inf, -math.inf, math.nan):
            for annotation, value in (
                (float | None, number),
                (list[float | None], [1.0, None, number]),
                (set[float | None], {number}),
                (dict[int, float | None], {1: number}),
                (typing.Any, {1: {number}}),
                (dict, {"a": Reading(value=number)}),
                (Reading, Reading(value=number)),
            ):
                model = pydantic.create_model("Model", x=(annotation, ...))
                plain = dataclasses.make_dataclass("Plain", [("x", annotation, dataclasses.field(compare=False))])
                for kind in (model, plain):
                    self.assertRaisesRegex(
                        TypeError, "cannot be sent: x.* not a finite", self.send, kind, kind(x=value)
                    )
            self.assertRaises(TypeError, self.send, tuple[float, int], (number, 1))
            self.assertRaisesRegex(TypeError, "not a finite", self.send, set[Reading], {Reading(value=number)})

    def test_a_result_with_one_is_discarded(self):
        @disque.Worker("disque://nowhere.invalid").task
        def measure() -> Reading:
            return Reading(value=math.inf)

        handle = measure.enqueue()
        with self.assertLogs("disque.worker"):
            self.tasks.run()
        self.assertRaisesRegex(disque.NoResult, "value is not a finite number", handle.result)

    def test_a_default_arrives_as_it_is(self):
        for annotation in (float, float | None):
            limit = pydantic.create_model("Limit", most=(annotation, math.inf), note=(str | None, ...))
            self.assertEqual(self.send(limit, limit(note=None)).most, math.inf)

    def test_a_model_may_say_how_it_is_sent(self):
        class AsText(Reading, ser_json_inf_nan="strings"):
            note: None

        class Excluded(Patch):
            value: float = Field(math.inf, exclude=True)

        self.assertEqual(self.send(AsText, AsText(value=math.inf, note=None)).value, math.inf)
        self.assertEqual(self.send(Excluded, Excluded(value=math.inf)).value, math.inf)
        for when in ("always", "json"):
            to_none = pydantic.PlainSerializer(lambda _: None, when_used=when)
            model = pydantic.create_model("Model", value=(typing.Annotated[float | None, to_none], ...))
            self.assertIsNone(self.send(model, model(value=math.nan)).value)
        from_none = pydantic.BeforeValidator(lambda value: math.inf if value is None else value)
        model = pydantic.create_model("Model", value=(typing.Annotated[float, from_none], ...))
        self.assertEqual(self.send(model, model(value=math.inf)).value, math.inf)
