"""Compares a value with the copy that its receiver would get.

`==` is not enough: it ignores which fields of a model are set, and is false for NaN and for objects without `__eq__`.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Iterator, Mapping, Set
from datetime import datetime
from enum import Enum
from typing import Any


class ValueChanged(ValueError):
    """A value fits its annotation, but its receiver would get another. The text never quotes the value."""


def is_record(value: object) -> bool:
    """Whether it is an instance of a pydantic model or of a dataclass."""
    return hasattr(type(value), "__pydantic_fields_set__") or dataclasses.is_dataclass(type(value))


def check_equal(sent: Any, copy: Any, path: str = "the value") -> None:
    """Raise `ValueChanged` at the first difference. As everywhere in JSON, a tuple may become a list."""
    if isinstance(sent, Iterator):  # Writing it has used it up.
        return
    if is_record(sent):
        if _class_of(sent) is not _class_of(copy):
            advice = "annotate it with its own class, and give the members of a union a Literal field"
            raise ValueChanged(f"{path} would arrive as {type(copy).__name__}, not as {type(sent).__name__}: {advice}")
        copies = _fields(copy)
        for name, each in _fields(sent).items():
            check_equal(each, copies.get(name), f"{path}.{name}".removeprefix("the value."))
        if _set_fields(sent) != _set_fields(copy):
            raise ValueChanged(f"{path} would arrive with other fields set")
    elif isinstance(sent, Mapping) and isinstance(copy, Mapping) and sent.keys() == copy.keys():
        for key, each in sent.items():
            check_equal(each, copy[key], f"an item of {path}")
    elif isinstance(sent, (list, tuple, deque)) and isinstance(copy, (list, tuple, deque)) and len(sent) == len(copy):
        for index, (each, its_copy) in enumerate(zip(sent, copy, strict=True)):
            check_equal(each, its_copy, f"{path}[{index}]")
    elif isinstance(sent, Set) and sent == copy:
        copies = {each: each for each in copy}
        for each in sent:
            check_equal(each, copies[each], f"an item of {path}")
    elif not _are_equal(sent, copy):
        if type(sent) is not type(copy):
            raise ValueChanged(f"{path} would arrive as {type(copy).__name__}, not as {type(sent).__name__}")
        raise ValueChanged(f"{path} would arrive changed: is it left out of the JSON, or converted a second time?")


def _set_fields(record: object) -> set[str]:
    """A root model has no JSON object in which its one field could be unset."""
    is_root = getattr(record, "__pydantic_root_model__", False)
    return set() if is_root else getattr(record, "__pydantic_fields_set__", set())


def _class_of(record: object) -> type:
    """`Page[int]` and `Page` are the same model."""
    kind: type = getattr(record, "__pydantic_generic_metadata__", {}).get("origin") or type(record)
    return kind


def _fields(record: Any) -> dict[str, Any]:
    """The parts that `==` compares, without private attributes such as locks, which are equal only to themselves."""
    if dataclasses.is_dataclass(record):
        return {field.name: getattr(record, field.name, None) for field in dataclasses.fields(record) if field.compare}
    private = {name: each for name, each in (record.__pydantic_private__ or {}).items() if _has_equality(each)}
    return {name: vars(record).get(name) for name in type(record).model_fields} | (record.model_extra or {}) | private


def _has_equality(value: object) -> bool:
    return type(value).__eq__ is not object.__eq__


def _are_equal(sent: Any, copy: Any) -> bool:
    if sent is copy:
        return True
    if isinstance(sent, datetime) and isinstance(copy, datetime):
        # JSON has the offset but not the zone, and `==` between zones is false in the hour that the clock repeats.
        return sent.isoformat() == copy.isoformat() or sent == copy
    if not _has_equality(sent) and type(sent) is type(copy):
        return not isinstance(sent, Enum)  # Other objects without `__eq__` cannot be compared.
    try:
        return bool(sent == copy or (sent != sent and copy != copy))
    except (ArithmeticError, TypeError, ValueError):  # An array compares item by item.
        return type(sent) is type(copy)
