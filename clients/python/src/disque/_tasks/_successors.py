"""Fails a job that returns successors within another value, since none of them would run."""

import dataclasses
import itertools
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, MappingView
from contextlib import suppress
from types import ModuleType
from typing import Any

from .._results import Then
from .._work import GiveUp

REMEDY = "a job has one successor: enqueue the others, or return a callback over them with after()"
#: How many parts of a value are searched. A result with more cannot be stored.
MAX_PARTS = 100_000

_SCALARS = frozenset({str, bytes, int, float, bool, type(None)})
#: The modules of `map`, generators and the like. A file or a cursor is an iterator too, but yields no successors.
_LAZY_MODULES = ("builtins", "itertools")


def refuse_stray(returned: object, *, may_consume: bool = False) -> None:
    """Raise `GiveUp` if the value contains a successor. With `may_consume`, this takes an item from each iterator."""
    if has_successor(returned.result if isinstance(returned, Then) else returned, may_consume=may_consume):
        raise GiveUp(REMEDY)


def has_successor(value: Any, *, may_consume: bool = False) -> bool:
    if type(value) in _SCALARS:
        return False
    # The values keep their objects alive, so that no other gets the same ID.
    seen: dict[int, object] = {}
    pending, budget = deque([value]), MAX_PARTS
    while pending:
        if isinstance(value := pending.popleft(), Then):
            return True
        if id(value) not in seen:
            seen[id(value)] = value
            is_lazy = may_consume and budget > 0 and _is_lazy(value)
            with suppress(Exception):  # The function has done its work, so an odd value must not repeat it.
                inner = list(itertools.islice(value, 1) if is_lazy else itertools.islice(parts(value), budget))
                budget -= len(inner)
                pending.extend(each for each in inner if type(each) not in _SCALARS)
    return False


def _is_lazy(value: object) -> bool:
    return type(value).__module__ in _LAZY_MODULES and isinstance(value, Iterator)


def parts(value: Any) -> Iterable[object]:
    """Return the items of a collection, or the public attributes of another object."""
    if isinstance(value, Mapping):
        return value.values()
    if isinstance(value, (list, tuple, set, frozenset, deque, MappingView)):
        return value  # type: ignore[return-value]
    if isinstance(value, (type, ModuleType)):
        return ()
    if dataclasses.is_dataclass(value):
        return [getattr(value, field.name, None) for field in dataclasses.fields(value)]
    return [each for name, each in getattr(value, "__dict__", {}).items() if not name.startswith("_")]
