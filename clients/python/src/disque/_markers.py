"""Reads and writes the markers in the JSON of tasks. docs/reference/task-format.md specifies them."""

import json
from collections.abc import Iterable
from itertools import chain, compress
from typing import Any

from . import _earlier_releases, _value_types

#: The version of that format which this package writes, and the latest that it reads.
TASK_FORMAT = 1
#: In the JSON object of a model, this key lists the fields that have a value although they were never set.
UNSET = "$disque.unset"
#: Begins what is stored instead of a result that cannot be. The reason follows.
NO_RESULT = b"$disque.no-result "

_SCALARS = frozenset({str, int, float, bool, type(None)})
_ARRAYS = (list, tuple)


class UnsetKey(str):
    """The key of an unset field, in parsed JSON."""


class Verbatim:
    """The JSON text of a value that needs no markers. Parsing it and writing it again would double its cost."""

    def __init__(self, text: str) -> None:
        self.text = text


def parsed(data: Any) -> Any:
    return json.loads(data.text) if isinstance(data, Verbatim) else data


def dumps(data: Any) -> str:
    """Return compact JSON, in which each object lists its keys that are an `UnsetKey`."""
    return json.dumps(_with_unset_lists(data), separators=(",", ":"))


def loads(text: bytes) -> Any:
    """Parse JSON. The key of each unset field becomes an `UnsetKey`, and each string of bytes a `BytesText`."""
    if not has_markers(text):
        return json.loads(text)
    data = json.loads(_earlier_releases.with_unset_lists(text, UNSET), object_hook=_with_unset_keys)
    return _value_types.without_types(data)


def loads_plain(text: bytes) -> Any:
    """Parse JSON for an application, which gets no trace of a marker."""
    return json.loads(json.dumps(loads(text)) if isinstance(text, bytes) and has_markers(text) else text)


def has_markers(text: bytes) -> bool:
    return b'"$disque.' in text or _earlier_releases.has_unset_space(text)


def has_unset_key(data: object) -> bool:
    """Raises `TypeError` for a key that is not text. It reads one level at a time, so that its loops run in C."""
    dicts, found = [data if isinstance(data, dict) else {"": data}], False
    items: Iterable[Any] = ()
    while True:
        if (keys := set(map(type, chain.from_iterable(dicts)))) != {str}:
            if not all(issubclass(kind, str) for kind in keys):
                raise TypeError("the keys of a JSON object must be text")
            found |= UnsetKey in keys
        level = [*chain.from_iterable(map(dict.values, dicts)), *items]
        if (kinds := set(map(type, level))) <= _SCALARS:
            return found
        dicts, items = _instances(level, kinds, dict), chain.from_iterable(_instances(level, kinds, _ARRAYS))


def _instances(values: list[Any], kinds: set[type], base: type | tuple[type, ...]) -> list[Any]:
    """Return the instances of `base` among the values, whose types are `kinds`."""
    if (wanted := {kind for kind in kinds if issubclass(kind, base)}) == kinds:
        return values
    return list(compress(values, map(wanted.__contains__, map(type, values)))) if wanted else []


def _with_unset_lists(data: Any) -> Any:
    if not isinstance(data, dict):
        return [_with_unset_lists(each) for each in data] if isinstance(data, _ARRAYS) else data
    fields = {key: _with_unset_lists(each) for key, each in data.items()}
    unset = [key for key in data if type(key) is UnsetKey]
    return fields | {UNSET: unset} if unset else fields


def _with_unset_keys(fields: dict[str, Any]) -> dict[str, Any]:
    names = fields.get(UNSET)
    is_marker = names and isinstance(names, list) and all(isinstance(name, str) and name in fields for name in names)
    unset = fields.pop(UNSET) if is_marker else ()
    return {UnsetKey(key) if key in unset else key: each for key, each in fields.items()}
