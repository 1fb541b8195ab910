"""Compares a value with the copy that its receiver would get. No message quotes the value, which may be secret."""

import dataclasses
import os
from collections import Counter, deque
from collections.abc import Iterator, Mapping, Set
from enum import Enum
from typing import Any, NamedTuple
from uuid import UUID

_JSON = (bool, int, float, str, list, dict)
#: A path and a UUID mean the same as their text, and many functions take either.
_TEXTUAL = (str, os.PathLike, UUID)


class MeaningChanged(ValueError):
    """A value fits its annotation, but would mean something else to its receiver."""


class Change(NamedTuple):
    """A part of a value that does not arrive as it was sent."""

    path: str
    sent: Any
    copy: Any

    def __str__(self) -> str:
        if type(self.sent) is type(self.copy):
            return f"{self.path} would arrive changed"
        return f"{self.path} would arrive as {type(self.copy).__name__}, not as {type(self.sent).__name__}"

    def is_other_class(self, annotated: Set[type]) -> bool:
        """Whether a record or an enum becomes another. A subclass may become its base, unless it is annotated too."""
        sent, copy = class_of(self.sent), class_of(self.copy)
        if sent is copy or not all(is_record(each) or isinstance(each, Enum) for each in (self.sent, self.copy)):
            return False
        skipped = set(type(self.sent).__mro__) - set(type(self.copy).__mro__)
        return not issubclass(sent, copy) or not skipped.isdisjoint(annotated)

    def is_flattened(self) -> bool:
        """Whether it arrives as plain JSON although it is none, as it does where no annotation restores it."""
        if isinstance(self.sent, Mapping) and isinstance(self.copy, Mapping):
            return len(self.sent) == len(self.copy) and not all(isinstance(key, str) for key in self.sent)
        return type(self.copy) in _JSON and not isinstance(self.sent, (*_JSON, tuple, type(None)))

    def is_other_type(self) -> bool:
        """Whether it arrives as another type, or with keys of other types."""
        if isinstance(self.sent, Mapping) and isinstance(self.copy, Mapping):
            return Counter(map(type, self.sent)) != Counter(map(type, self.copy))
        if isinstance(self.sent, _TEXTUAL) and isinstance(self.copy, _TEXTUAL):
            return str(self.sent) != str(self.copy)
        return self.sent is not None and self.copy is not None and not isinstance(self.sent, class_of(self.copy))

    def is_upcast(self) -> bool:
        return is_record(self.copy) and class_of(self.copy) in class_of(self.sent).__mro__[1:]

    def loses_fields(self) -> bool:
        return self.is_upcast() and bool(fields_of(self.sent).keys() - fields_of(self.copy))


def find_changes(sent: Any, copy: Any, path: str = "the value") -> Iterator[Change]:
    """As everywhere in JSON, a tuple may become a list."""
    if is_record(sent) and is_record(copy):
        if class_of(sent) is not class_of(copy):
            yield Change(path, sent, copy)
        copies = fields_of(copy)
        for name, each in fields_of(sent).items():
            if name in copies:
                yield from find_changes(each, copies[name], f"{path}.{name}".removeprefix("the value."))
    elif isinstance(sent, Mapping) and isinstance(copy, Mapping) and sent.keys() == copy.keys():
        for key, each in sent.items():
            yield from find_changes(each, copy[key], f"an item of {path}")
    elif isinstance(sent, (list, tuple, deque)) and isinstance(copy, (list, tuple, deque)) and len(sent) == len(copy):
        for index, (each, its_copy) in enumerate(zip(sent, copy, strict=True)):
            yield from find_changes(each, its_copy, f"{path}[{index}]")
    elif isinstance(sent, Set) and isinstance(copy, Set) and (lost := sent - copy) and copy:
        # Sets have no order, so each item is compared with a copy of its own class if there is one.
        copies_by_class = {type(each): each for each in copy - sent or copy}
        for each in lost:
            its_copy = copies_by_class.get(type(each), next(iter(copies_by_class.values())))
            yield Change(f"an item of {path}", each, its_copy)
    elif not _are_equal(sent, copy):
        yield Change(path, sent, copy)


def is_record(value: object) -> bool:
    """Whether it is an instance of a pydantic model or of a dataclass."""
    return hasattr(type(value), "__pydantic_fields_set__") or dataclasses.is_dataclass(type(value))


def class_of(value: object) -> type:
    """`Page[int]` and `Page` are the same model."""
    kind: type = getattr(type(value), "__pydantic_generic_metadata__", {}).get("origin") or type(value)
    return kind


def fields_of(record: Any) -> dict[str, Any]:
    if dataclasses.is_dataclass(record):
        return {field.name: getattr(record, field.name, None) for field in dataclasses.fields(record) if field.compare}
    extra = getattr(record, "__pydantic_extra__", None) or {}
    return {name: vars(record).get(name) for name in type(record).model_fields} | extra


def _are_equal(sent: Any, copy: Any) -> bool:
    if isinstance(sent, Iterator):  # Writing it has used it up.
        return True
    if isinstance(sent, Enum) and isinstance(copy, Enum):
        return sent is copy
    try:
        return bool(sent == copy)
    except ArithmeticError, TypeError, ValueError:  # An array compares item by item.
        return type(sent) is type(copy)
