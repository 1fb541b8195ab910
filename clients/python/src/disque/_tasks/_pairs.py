"""Pairs the models, dataclasses and mappings in a value with the objects of its JSON."""

import functools
from collections import Counter, deque
from collections.abc import Iterator, Mapping, Set
from typing import Any

import pydantic  # type: ignore[import-not-found, unused-ignore]
import pydantic_core  # type: ignore[import-not-found, unused-ignore]

from ._changes import is_record

_CONTAINERS = frozenset({dict, list})


def models_in(value: Any, data: Any) -> Iterator[tuple[Any, dict[Any, Any]]]:
    return (pair for pair in objects_in(value, data) if isinstance(pair[0], pydantic.BaseModel))


def objects_in(value: Any, data: Any) -> Iterator[tuple[Any, dict[Any, Any]]]:
    """Pair each model, dataclass and mapping in `value` with the object in `data` that stands for it."""
    pairs: Any = ()
    if isinstance(value, pydantic.RootModel):
        pairs = [(value.root, data)]
    elif isinstance(data, list) and isinstance(value, (list, tuple, deque)) and len(value) == len(data):
        pairs = zip(value, data, strict=True)
    elif isinstance(data, list) and isinstance(value, Set):
        write = functools.partial(pydantic_core.to_jsonable_python, by_alias=True, round_trip=True)
        models = {unordered(write(each)): each for each in value if isinstance(each, pydantic.BaseModel)}
        pairs = [(models.get(unordered(each)), each) for each in data] if models else ()
    elif isinstance(data, dict) and isinstance(value, Mapping):
        yield value, data
        if len(value) == len(data) and value.keys() != data.keys():  # The keys were converted.
            pairs = zip(value.values(), data.values(), strict=True)
        else:
            pairs = [(value[key], data[key]) for key in value.keys() & data.keys()]
    elif isinstance(data, dict) and is_record(value):
        yield value, data
        if _CONTAINERS.isdisjoint(map(type, data.values())):
            return
        found = ((name, key) for name, keys in keys_of(value).items() for key in keys & data.keys())
        pairs = [(getattr(value, name, None), data[key]) for name, key in found]
    for part, its_data in pairs:
        if isinstance(its_data, (dict, list)):
            yield from objects_in(part, its_data)


def keys_of(record: Any) -> Mapping[str, set[Any]]:
    """For each field of a model or dataclass, the keys that it may have in JSON."""
    return _keys_of_class(record.__class__)


@functools.lru_cache(1024)
def _keys_of_class(kind: Any) -> Mapping[str, set[Any]]:
    if issubclass(kind, pydantic.BaseModel):
        fields = {**kind.model_computed_fields, **kind.model_fields}
    else:
        fields = {name: field.default for name, field in kind.__dataclass_fields__.items()}
        fields |= getattr(kind, "__pydantic_fields__", {})
    return {name: {name, *_aliases(field)} for name, field in fields.items()}


def _aliases(field: Any) -> Iterator[Any]:
    for attribute in ("alias", "serialization_alias", "validation_alias"):
        if (alias := getattr(field, attribute, None)) is not None:
            for choice in getattr(alias, "choices", [alias]):
                yield choice.path[0] if isinstance(choice, pydantic.AliasPath) else choice


def unordered(data: Any) -> Any:
    """Return JSON in a hashable form without the order of arrays, which may be sets, and without null fields."""
    if isinstance(data, dict):
        return frozenset((key, unordered(each)) for key, each in data.items() if each is not None)
    return frozenset(Counter(map(unordered, data)).items()) if isinstance(data, list) else data
