"""Reads and writes the markers in the JSON of tasks. docs/internals/workers.md specifies them."""

import json
from collections.abc import Iterable
from itertools import chain, compress
from typing import Any

#: In the JSON object of a model, this key lists the fields that have a value although they were never set.
UNSET = "$disque.unset"
#: Follows the data of a typed job that has no generated key, by which a worker could tell it from a plain job.
TYPED = "  "
#: Begins what is stored instead of a result that cannot be. The reason follows.
NO_RESULT = b"$disque.no-result "

#: How the key of an unset field ends if it is marked with white space, which other readers of JSON ignore.
_UNSET_KEY_END = '" \t :'
#: Stands for that white space while the `json` module has the key.
_SUFFIX = "\0" + UNSET
_SUFFIX_KEY_END = json.dumps(_SUFFIX)[1:] + ":"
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
    """Return compact JSON, in which white space marks each `UnsetKey`."""
    return json.dumps(_with_suffixes(data), separators=(",", ":")).replace(_SUFFIX_KEY_END, _UNSET_KEY_END)


def loads(text: bytes) -> Any:
    """Parse JSON. Both kinds of marker for an unset field become an `UnsetKey`."""
    if not has_unset(text):
        return json.loads(text)
    return json.loads(text.replace(_UNSET_KEY_END.encode(), _SUFFIX_KEY_END.encode()), object_hook=_with_unset_keys)


def loads_plain(text: bytes) -> Any:
    """Parse JSON for an application, which gets no trace of a marker."""
    return json.loads(json.dumps(loads(text)) if isinstance(text, bytes) and has_unset(text) else text)


def has_unset(text: bytes) -> bool:
    return UNSET.encode() in text or _UNSET_KEY_END.encode() in text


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


def _with_suffixes(data: Any) -> Any:
    if isinstance(data, dict):
        return {key + _SUFFIX if type(key) is UnsetKey else key: _with_suffixes(each) for key, each in data.items()}
    return [_with_suffixes(each) for each in data] if isinstance(data, (list, tuple)) else data


def _with_unset_keys(fields: dict[str, Any]) -> dict[str, Any]:
    names = fields.get(UNSET)
    is_marker = names and isinstance(names, list) and all(isinstance(name, str) and name in fields for name in names)
    unset = fields.pop(UNSET) if is_marker else ()
    return {
        UnsetKey(key.removesuffix(_SUFFIX)) if key in unset or key.endswith(_SUFFIX) else key: each
        for key, each in fields.items()
    }
