"""The classes of python_values.py. Their kinds are those of the manuals of pydantic, FastAPI, SQLModel and Django."""

import dataclasses
import enum
import functools
from datetime import date, datetime
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple, NotRequired, TypedDict
from uuid import UUID, uuid4

import pydantic
import sqlmodel
from django.db import models
from pydantic import BaseModel, Field
from pydantic.alias_generators import to_camel

Colour = enum.Enum("Colour", {"RED": "red"})
Level = enum.IntEnum("Level", "LOW HIGH")
Access = enum.IntFlag("Access", "READ WRITE")
Size = models.TextChoices("Size", "SMALL LARGE")
Rank = models.IntegerChoices("Rank", "FIRST SECOND")


class User(BaseModel):
    id: int


class Admin(User):
    pass


class Login(User):
    password: str


class Wrapper(BaseModel):
    user: pydantic.SerializeAsAny[User]


class Offer(BaseModel):
    name: str
    currency: str = "EUR"
    tags: list[str] = []


class StrictOffer(Offer, extra="forbid"):
    pass


class OpenOffer(Offer, extra="allow"):
    pass


class Patch(BaseModel):
    name: str | None = None
    note: str | None = None


class Ticket(BaseModel):
    id: UUID = Field(default_factory=uuid4)


class StrictTicket(Ticket, extra="forbid"):
    pass


class Tag(BaseModel, frozen=True):
    name: str
    weight: int = 1


class Cached(User):
    _cache: dict = pydantic.PrivateAttr(default_factory=dict)

    @functools.cached_property
    def label(self):
        return self._cache.setdefault("label", f"user {self.id}")


class Report(BaseModel):
    details: dict[str, Any]


class Rounded(BaseModel):
    amount: Annotated[Decimal, pydantic.PlainSerializer(lambda amount: f"{amount:.2f}")]


class Stamped(BaseModel):
    at: datetime

    @pydantic.field_serializer("at")
    def as_seconds(self, at):
        return int(at.timestamp())


class Versioned(User):
    @pydantic.model_serializer(mode="wrap")
    def with_version(self, write):
        return write(self) | {"version": 2}


class Square(BaseModel):
    side: int

    @pydantic.computed_field
    def area(self) -> int:
        return self.side**2


class Hidden(User):
    token: str = Field("", exclude=True)


class Camel(BaseModel, alias_generator=to_camel, populate_by_name=True):
    first_name: str


class WrittenAlias(BaseModel):
    user_id: int = Field(serialization_alias="userId")


class ReadAlias(BaseModel):
    user_id: int = Field(validation_alias=pydantic.AliasChoices("uid", "userId"))


class Lowered(BaseModel, str_strip_whitespace=True):
    name: Annotated[str, pydantic.AfterValidator(str.lower)]


class Exact(BaseModel, strict=True):
    day: date


class Painted(BaseModel, use_enum_values=True):
    colour: Colour


class Tree(BaseModel):
    children: list[Tree]


class Page[T](BaseModel):
    items: list[T]


class Card(BaseModel):
    kind: Literal["card"] = "card"
    cents: int


class Cash(BaseModel):
    kind: Literal["cash"] = "cash"
    cents: int


class Public(BaseModel, from_attributes=True):
    id: int
    name: str


class Point(NamedTuple):
    x: int
    y: int


class Booking(TypedDict):
    day: date
    note: NotRequired[str]


@dataclasses.dataclass
class Totals:
    details: dict


@dataclasses.dataclass(frozen=True, slots=True)
class Line:
    price: Decimal
    count: int = 1


@pydantic.dataclasses.dataclass
class Checked:
    day: date


class Player(sqlmodel.SQLModel, table=True):
    id: int | None = sqlmodel.Field(default=None, primary_key=True)
    name: str
    score: int = 0


class PlayerUpdate(sqlmodel.SQLModel):
    name: str | None = None
    score: int | None = None


class Author(models.Model):
    name = models.TextField()

    class Meta:
        app_label = "values"
