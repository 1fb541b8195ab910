"""Checks a value against an annotation of plain JSON, without converting it and without importing pydantic.

It finds only JSON of the wrong kind. The encoder refuses what is no JSON at all.
"""

import collections.abc
import types
import typing
from collections.abc import Collection
from typing import Any, Literal, NamedTuple

SCALARS = (type(None), bool, int, float, str)
ARRAYS = (list, collections.abc.Sequence, collections.abc.Iterable, collections.abc.Collection)
OBJECTS = (dict, collections.abc.Mapping, collections.abc.MutableMapping)

_JSON = (*SCALARS, list, tuple, dict)
#: As for type checkers, a `bool` is an `int`, and both may stand for a `float`.
_NARROWER = {int: (bool,), float: (bool, int)}


class Misfit(NamedTuple):
    """A part of a value, and the type that it lacks. Its text does not quote the value, which may be secret."""

    value: object
    expected: JsonType

    def __str__(self) -> str:
        return f"it has {_with_article(type(self.value).__name__)} where {self.expected} belongs"


class _Known(NamedTuple):
    #: By the ID of the annotation, which may not be hashable.
    types: dict[int, tuple[Any, JsonType]]
    #: By `TypedDict`.
    fields: dict[type, dict[str, JsonType]]


class JsonType:
    """The values that an annotation allows. A part of it that is no JSON type allows all.

    `known` has what is already made of the whole annotation's parts, since those may refer to each other.
    """

    def __init__(self, annotation: Any, known: _Known | None = None) -> None:
        #: Every instance of these classes fits.
        self._classes: set[type] = set()
        self._literals: list[Any] = []
        #: For each member of the union that is an array, the type of its items.
        self._arrays: list[JsonType] = []
        #: For each member that is an object, the type of all its values, or of each field.
        self._objects: list[JsonType | dict[str, JsonType]] = []
        self._names: list[str] = []
        self._known = known or _Known({}, {})
        self._known.types[id(annotation)] = annotation, self
        self._add(annotation)

    def __str__(self) -> str:
        return " or ".join(dict.fromkeys(self._names))

    def find_misfit(self, value: Any) -> Misfit | None:
        if type(value) in self._classes:
            return None
        misfit = None
        if isinstance(value, dict):
            for member in self._objects:
                misfit = _in_fields(member, value) if isinstance(member, dict) else member.find_among(value.values())
                if not misfit:
                    return None
        elif isinstance(value, (list, tuple)):
            for item in self._arrays:
                if not (misfit := item.find_among(value)):
                    return None
        return None if self._allows(value) else misfit or Misfit(value, self)

    def find_among(self, values: Collection[Any]) -> Misfit | None:
        if (kinds := set(map(type, values))) <= self._classes:
            return None
        if kinds == {dict} and len(self._objects) == 1 and isinstance(fields := self._objects[0], dict):
            # One field at a time is far quicker than one object at a time.
            found = (field.find_among([each[key] for each in values if key in each]) for key, field in fields.items())
            return next(filter(None, found), None)
        return next(filter(None, map(self.find_misfit, values)), None)

    def _allows(self, value: object) -> bool:
        if isinstance(value, tuple(self._classes)) or not isinstance(value, _JSON) or value in self._literals:
            return True
        # Databases return 0 and 1 for booleans, and arithmetic gives whole floats.
        is_whole = isinstance(value, float) and value.is_integer()
        return (int in self._classes and is_whole) or (bool in self._classes and value in (0, 1))

    def _add(self, annotation: Any) -> None:
        origin, parts = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
        if origin in (typing.Union, types.UnionType, typing.Annotated):
            for part in parts[:1] if origin is typing.Annotated else parts:
                self._add(part)
        elif origin in SCALARS:
            self._classes.update((origin, *_NARROWER.get(origin, ())))
            self._names.append("None" if origin is type(None) else _with_article(origin.__name__))
        elif origin is Literal:
            self._literals += parts
            self._names.append(f"one of {', '.join(map(repr, parts))}")
        elif origin in ARRAYS:
            self._add_array(origin, parts[0] if parts else Any)
        elif origin in OBJECTS or is_typed_dict(origin):
            self._add_object(origin, parts[-1] if parts else Any)
        elif aliased := alias_target(origin):
            self._add(aliased)
        else:
            self._classes.update(_JSON)

    def _add_array(self, origin: type, annotation: Any) -> None:
        self._arrays.append(item := self._part(annotation))
        self._names.append("a list")
        if not item.find_misfit(""):  # Text and the keys of a dict are collections of text.
            self._classes.update(kind for kind in (str, dict) if issubclass(kind, origin))

    def _add_object(self, origin: type, annotation: Any) -> None:
        if origin in OBJECTS:
            self._objects.append(self._part(annotation))
        else:
            if origin not in self._known.fields:
                fields = self._known.fields[origin] = {}
                fields.update((key, self._part(each)) for key, each in typing.get_type_hints(origin).items())
            self._objects.append(self._known.fields[origin])
        self._names.append("a dict")

    def _part(self, annotation: Any) -> JsonType:
        made = self._known.types.get(id(annotation))
        return made[1] if made else JsonType(annotation, self._known)


def is_typed_dict(origin: Any) -> bool:
    """Unlike `typing.is_typeddict`, this knows those of `typing_extensions` too."""
    return isinstance(origin, type) and issubclass(origin, dict) and hasattr(origin, "__total__")


def alias_target(origin: Any) -> Any:
    """What a `NewType` or an alias of the `type` statement stands for, or else `None`."""
    return getattr(origin, "__supertype__", None) or getattr(origin, "__value__", None)


def _in_fields(fields: dict[str, JsonType], value: dict[str, Any]) -> Misfit | None:
    for key, each in value.items():
        if (field := fields.get(key)) and type(each) not in field._classes and (misfit := field.find_misfit(each)):
            return misfit
    return None


def _with_article(name: str) -> str:
    return f"{'an' if name[0].lower() in 'aeiou' else 'a'} {name}"
