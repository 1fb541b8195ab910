"""Python's rows. Each has an annotation, the value that is sent and, if it is another, the value that must arrive."""

import collections
import re
from collections.abc import Mapping, Sequence
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from ipaddress import IPv4Address, IPv6Network
from pathlib import Path
from typing import Annotated, Any, Literal, NewType
from uuid import UUID
from zoneinfo import ZoneInfo

import pydantic
import python_types as t
import sqlmodel
from django.utils.safestring import mark_safe

ID, DAY, AT = UUID(int=7), date(2027, 3, 1), datetime(2027, 3, 1, 8, tzinfo=UTC)


def stored_player():
    engine = sqlmodel.create_engine("sqlite://")
    sqlmodel.SQLModel.metadata.create_all(engine)
    with sqlmodel.Session(engine) as session:
        session.add(t.Player(name="a", score=3))
        session.commit()
        return session.get(t.Player, 1)


def with_filled_cache(model):
    assert model.label
    return model


def parsed(annotation, text):
    return annotation, pydantic.TypeAdapter(annotation).validate_python(text)


def of_own_class(values):
    return {name: (type(value), value) for name, value in values.items()}


ROWS = of_own_class(
    {
        "text": 'größe ✓ "quoted"',
        "text that looks like a marker": ',"$disque.unset":["a"] " \t :',
        "integer": -7,
        "large integer": 2**70,
        "float": 0.1,
        "boolean": True,
        "null": None,
        "bytes": b"abc",
        "decimal": Decimal("9.90"),
        "fraction": Fraction(1, 3),
        "complex number": 1 + 2j,
        "uuid": ID,
        "date": DAY,
        "time of day": time(8, 30),
        "instant": AT,
        "naive time": datetime(2027, 3, 1, 8, 0, 0, 123456),
        "time in a zone": AT.astimezone(ZoneInfo("Europe/Berlin")),
        "time zone": ZoneInfo("Europe/Berlin"),
        "duration": timedelta(days=1, seconds=1.5),
        "address": IPv4Address("192.0.2.1"),
        "network": IPv6Network("2001:db8::/32"),
        "pattern": re.compile("a+"),
        "enum": t.Colour.RED,
        "integer enum": t.Level.HIGH,
        "flags": t.Access.READ | t.Access.WRITE,
        "text choice": t.Size.SMALL,
        "integer choice": t.Rank.SECOND,
        "named tuple": t.Point(1, 2),
        "dataclass": t.Line(Decimal(2)),
        "pydantic dataclass": t.Checked(DAY),
        "model": t.User(id=1),
        "unset default": t.Offer(name="a"),
        "unset default, extra forbidden": t.StrictOffer(name="a"),
        "unset default, extra allowed": t.OpenOffer(name="a", more=1),
        "unset nullable field": t.Patch(name="a"),
        "unset optional field": t.Patch(name="a"),
        "field set to null": t.Patch(name="a", note=None),
        "random default": t.Ticket.model_construct(set(), id=ID),
        "random default, extra forbidden": t.StrictTicket.model_construct(set(), id=ID),
        "private cache": with_filled_cache(t.Cached(id=1)),
        "model serializer": t.Versioned(id=1),
        "computed field": t.Square(side=2),
        "camel case": t.Camel(first_name="a"),
        "normalizing validator": t.Lowered(name=" A "),
        "strict model": t.Exact(day=DAY),
        "enum as its value": t.Painted(colour=t.Colour.RED),
        "recursive model": t.Tree(children=[t.Tree(children=[])]),
        "generic model": t.Page[t.User](items=[t.User(id=1)]),
        "root model": pydantic.RootModel[list[date]]([DAY]),
        "new table row": t.Player(name="a"),
        "table update": t.PlayerUpdate(score=1),
    }
) | {
    "list": (list[int], [1, 2]),
    "map": (dict[str, int], {"a": 1}),
    "any json": (Any, {"a": [1, None, {"b": "c"}]}),
    "literal": (Literal["a", "b"], "a"),
    "tuple": (tuple[int, str], (1, "a")),
    "tuple of any length": (tuple[date, ...], (DAY, DAY)),
    "tuple for a sequence": (Sequence[date], (DAY,), [DAY]),
    "set": (set[str], {"a", "b", "c"}),
    "frozen set": (frozenset[UUID], frozenset([ID])),
    "deque": (collections.deque[int], collections.deque([1])),
    "counter": (collections.Counter[str], collections.Counter("aab")),
    "default dict": (collections.defaultdict[str, list[int]], collections.defaultdict(list, a=[1])),
    "ordered dict": (collections.OrderedDict[str, date], collections.OrderedDict(a=DAY)),
    "integer keys": (dict[int, str], {1: "a"}),
    "date keys": (Mapping[date, Decimal], {DAY: Decimal(1)}),
    "typed dict": (t.Booking, {"day": DAY}),
    "new type": (NewType("OrderId", UUID), ID),
    "missing optional model": (t.User | None, None),
    "constrained decimal": (Annotated[Decimal, pydantic.Field(gt=0, decimal_places=2)], Decimal("0.50")),
    "path": (Path, Path("a/b")),
    "url": parsed(pydantic.HttpUrl, "https://example.com/a"),
    "database url": parsed(pydantic.PostgresDsn, "postgres://db.example.com/shop"),
    "byte size": parsed(pydantic.ByteSize, "1KiB"),
    "aware time": (pydantic.AwareDatetime, AT),
    "safe string": (str, mark_safe("<b>"), "<b>"),
    "text for a uuid": (UUID, str(ID), ID),
    "integer for a decimal": (Decimal, 5, Decimal(5)),
    "path or text": (str | Path, Path("a/b"), "a/b"),
    "uuid or text": (str | UUID, ID),
    "dict for a model": (t.User, {"id": 1}, t.User(id=1)),
    "wider row": (t.User, {"id": 1, "password": "x"}, t.User(id=1)),
    "wider rows": (list[t.User], [{"id": 1, "password": "x"}], [t.User(id=1)]),
    "subclass without fields": (t.User, t.Admin(id=1), t.User(id=1)),
    "generic model without parameter": (t.Page[int], t.Page(items=[1]), t.Page[int](items=[1])),
    "nested unset defaults": (dict[str, list[t.Offer]], {"a": [t.Offer(name="a")]}),
    "set of frozen models": (set[t.Tag], {t.Tag(name="a"), t.Tag(name="b", weight=2)}),
    "tagged union": (Annotated[t.Card | t.Cash, pydantic.Field(discriminator="kind")], t.Cash(cents=5)),
    "untagged union": (t.User | t.Camel, t.Camel(first_name="a")),
    "date in any": (t.Report, t.Report(details={"day": DAY}), t.Report(details={"day": "2027-03-01"})),
    "model in any": (t.Report, t.Report(details={"by": t.User(id=1)}), t.Report(details={"by": {"id": 1}})),
    "set in any": (t.Report, t.Report(details={"ids": {1}}), t.Report(details={"ids": [1]})),
    "decimal in a dict": (t.Totals, t.Totals({"sum": Decimal(9)}), t.Totals({"sum": "9"})),
    "rounding serializer": (t.Rounded, t.Rounded(amount="1.234"), t.Rounded(amount="1.23")),
    "field serializer": (t.Stamped, t.Stamped(at=AT.replace(microsecond=5)), t.Stamped(at=AT)),
    "excluded field": (t.Hidden, t.Hidden(id=1, token="x"), t.Hidden(id=1)),
    "unset field in any": (tuple[Any], (t.Patch(name="a"),), ({"name": "a", "note": None},)),
    "stored table row": (t.Player, stored_player(), t.Player.model_construct({"name"}, id=1, name="a", score=3)),
    "table row by attributes": (t.Public, stored_player(), t.Public(id=1, name="a")),
    "django row by attributes": (t.Public, t.Author(id=1, name="a"), t.Public(id=1, name="a")),
}

#: `enqueue` refuses these rows, but workers run the jobs that earlier releases have queued with them.
NOT_SENT = {"date in any", "model in any", "set in any", "decimal in a dict", "unset field in any", "excluded field"}

#: As arguments, these are refused.
RESULT_ROWS = {
    "serialization alias": (t.WrittenAlias, {"user_id": 1}, t.WrittenAlias(user_id=1)),
    "validation alias": (t.ReadAlias, {"uid": 1}, t.ReadAlias(uid=1)),
    "json for a strict model": (t.Exact, {"day": "2027-03-01", "password": "x"}, t.Exact(day=DAY)),
    "subclass with fields": (t.User, t.Login(id=1, password="x"), t.User(id=1)),
    "subclass serialized as any": (t.Wrapper, t.Wrapper(user=t.Login(id=1, password="x")), t.Wrapper(user={"id": 1})),
}
