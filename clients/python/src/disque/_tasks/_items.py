"""Converts the items and the results of a chunked task. The fields of an item are the arguments of its job."""

import annotationlib
import collections.abc
import dataclasses
import functools
import inspect
import json
import operator
import types
import typing
from collections.abc import Callable
from typing import Any

from .. import _markers
from .._results import Then
from ._conversion import Conversion, Direction, UnknownField

_LISTS = (list, collections.abc.Sequence, collections.abc.Collection, collections.abc.Iterable)
_UNKNOWN = (Any, object, inspect.Parameter.empty)
_MOST_SHAPES = 100
_RULE = "a task with chunk has one parameter, a list of a dataclass, a pydantic model or a TypedDict"


class ItemConversion(Conversion):
    """Treats `(items: list[Item]) -> list[Result | Exception]` as `(item: Item) -> Result`."""

    def __init__(self, function: Callable[..., object]) -> None:
        super().__init__(function)
        parameters = list(self.signature.parameters.values())
        is_positional = parameters and parameters[0].kind <= inspect.Parameter.POSITIONAL_OR_KEYWORD
        if not is_positional or any(each.default is each.empty for each in parameters[1:]):
            raise TypeError(f"{_RULE}, unlike {self._name}{self.signature}")
        self._parameter = parameters[0].name
        #: The class and the keys of flat items that have been found to lose no field.
        self._shapes: set[tuple[object, ...]] = set()
        self._read_annotations()  # This refuses a wrong one now, unless its name is not defined yet.

    def dump(self, item: object) -> dict[str, Any]:
        """Return the fields as JSON, or raise `TypeError`."""
        fields = self.arguments("dump", {self._parameter: item})[self._parameter]
        if not isinstance(fields, dict):
            raise TypeError(f"an item of the task {self._name} must have fields, unlike a {type(item).__name__}")
        return self._check_keys("dump", fields)

    def load(self, direction: Direction, fields: dict[str, Any]) -> Any:
        """Return the item, or raise `TypeError` or `UnknownField`."""
        if self._parameter not in self._converters:
            return self._check_keys(direction, fields)
        item = self._convert(direction, self._parameter, fields)
        if direction == "load" and len(self._shapes) < _MOST_SHAPES and _is_flat(fields):
            self._shapes.add((type(item), *fields))
        return item

    def load_quickly(self, body: bytes) -> Any:
        """Return the item if `load` has accepted one of its shape, or else `None`. Its checks would triple the time."""
        if self._shapes and not _markers.has_markers(body):
            try:
                item, fields = self._converters[self._parameter].load_text(body), json.loads(body)
            except ValueError:
                return None
            if isinstance(fields, dict) and (type(item), *fields) in self._shapes and _is_flat(fields):
                return item
        return None

    def parse(self, text: bytes) -> Any:
        return _markers.loads(text) if self._parameter in self._converters else _markers.loads_plain(text)

    def _check_keys(self, direction: Direction, fields: dict[str, Any]) -> dict[str, Any]:
        if self._keys is None:
            return fields
        known, required = self._keys
        if missing := required - fields.keys():
            raise TypeError(f"the item lacks the field {min(missing)!r}")
        if not (unknown := fields.keys() - known):
            return fields
        if direction == "load-known":
            return {key: value for key, value in fields.items() if key in known}
        raise (TypeError if direction == "dump" else UnknownField)(
            f"the item has the unexpected field {min(unknown)!r}"
        )

    @functools.cached_property
    def _keys(self) -> tuple[set[str], set[str]] | None:
        """All keys and the required ones, of a `TypedDict` that pydantic does not validate."""
        item = self._annotations[self._parameter]
        if self._parameter in self._converters or not hasattr(item, "__required_keys__"):
            return None
        fields = annotationlib.get_annotations(item, format=annotationlib.Format.FORWARDREF)
        # `__required_keys__` misses a `NotRequired` in an annotation that is a string.
        optional = {key for key, each in fields.items() if "NotRequired[" in str(each)}
        return set(fields), set(item.__required_keys__) - optional

    @functools.cached_property
    def _annotations(self) -> dict[str, Any]:
        return self._read_annotations()

    def _read_annotations(self) -> dict[str, Any]:
        annotations = self._resolve_annotations()
        item = _item_of(annotations[self._parameter])
        if item is None or not _may_have_fields(item):
            raise TypeError(f"{_RULE}, unlike {self._name}{self.signature}")
        lists = [each for each in _members(annotations["return"]) if each is not type(None)]
        outcomes = [member for each in lists for member in _members(_item_of(each) or Any)]
        results = [each for each in outcomes if not (inspect.isclass(each) and _is_no_result(each))]
        result = functools.reduce(operator.or_, results) if results and Any not in results else Any
        return {**dict.fromkeys(annotations, Any), self._parameter: item, "return": result}

    @property
    def _name(self) -> object:
        return getattr(self._function, "__name__", self._function)


def fields_of(item: Any) -> dict[str, Any]:
    if dataclasses.is_dataclass(item):
        return {field.name: getattr(item, field.name) for field in dataclasses.fields(item)}
    return dict(item)


def _is_flat(fields: dict[str, Any]) -> bool:
    """Whether the keys alone decide if a field is unknown: nothing is nested, and nothing is marked as unset."""
    return {dict, list, _markers.UnsetKey}.isdisjoint(map(type, (*fields, *fields.values())))


def _item_of(annotation: Any) -> Any:
    """The annotation of a list's items, or `None` if it is no list."""
    if annotation in _UNKNOWN or isinstance(annotation, typing.ForwardRef):
        return Any
    origin, parts = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
    if aliased := parts[0] if origin is typing.Annotated else getattr(origin, "__value__", None):
        return _item_of(aliased)
    return (parts[0] if parts else Any) if origin in _LISTS else None


def _members(annotation: Any) -> tuple[Any, ...]:
    is_union = typing.get_origin(annotation) in (typing.Union, types.UnionType)
    return typing.get_args(annotation) if is_union else (annotation,)


def _is_no_result(kind: type) -> bool:
    return typing.get_origin(kind) is None and issubclass(kind, (BaseException, Then))


def _may_have_fields(item: Any) -> bool:
    kind = typing.get_origin(item) or item
    if kind is typing.Annotated:
        return _may_have_fields(typing.get_args(item)[0])
    if kind in (typing.Union, types.UnionType):
        return all(map(_may_have_fields, typing.get_args(item)))
    if kind in _UNKNOWN or not inspect.isclass(kind):
        return True
    is_record = dataclasses.is_dataclass(kind) or hasattr(kind, "__pydantic_fields_set__")
    return is_record or issubclass(kind, collections.abc.Mapping)
