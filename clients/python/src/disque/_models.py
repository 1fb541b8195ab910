"""Converts values of one annotated type with pydantic, and checks that each arrives equal to what was sent.

Importing pydantic takes a tenth of a second, so this module is imported only for a type that needs it.
"""

from __future__ import annotations

import functools
import json
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from typing import Any

import pydantic  # type: ignore[import-not-found, unused-ignore]

from ._equality import ValueChanged, check_equal, is_record

#: In the JSON object of a model, this lists the fields that have a value although they were never set.
UNSET = "$disque.unset"
#: What pydantic writes instead of a `SecretStr`.
_MASKED = '"**********"'

#: Decides whether a field that is unset is left out of the JSON, given its `FieldInfo` and its value.
Omission = Callable[[Any, Any], bool]
#: The first of these with which a value arrives unchanged is used. A default other than `None` is sent if possible,
#: since the receiver may compute another. A union may need every field, and a validator may change a default.
_OMISSIONS: tuple[Omission, ...] = (
    lambda field, value: value is None and field.default is None,
    lambda field, value: False,
    lambda field, value: field.default_factory in (None, list, dict, set),
)


class Converter:
    """For one annotation. `None` always passes. Each method raises `ValueError` for a value that does not fit."""

    def __init__(self, annotation: object) -> None:
        self._adapter: Any = pydantic.TypeAdapter(annotation)

    def dump(self, value: Any) -> Any:
        """Return plain JSON. It is read back here, so that the caller sees the error if the value would change."""
        if value is None:
            return None
        valid = _briefly(self._adapter.validate_python, value)
        is_lazy = isinstance(valid, Iterator)
        sent = _briefly(list, valid) if is_lazy else value if is_record(value) else valid
        if unknown := next(_unknown_fields(sent, value), None):
            raise ValueError(f"it has no field {unknown!r}")
        options = {"by_alias": True, "round_trip": True, "warnings": "error"}
        text = self._adapter.dump_json(iter(sent) if is_lazy else valid, **options).decode()
        errors = []
        for omits in _OMISSIONS:
            _mark_unset(sent, data := json.loads(text), omits)
            try:
                copy = self.load(data)
                check_equal(sent, _briefly(list, copy) if is_lazy else copy)
            except ValueError as error:
                errors.append(error)
            else:
                return data
        if _MASKED in text and isinstance(errors[0], ValueChanged):
            raise ValueChanged("a secret would arrive as asterisks")
        raise errors[0]

    def load(self, data: Any) -> Any:
        """Like `load_known`, but a field that this version of the type lacks is an error."""
        value = self.load_known(data)
        if unknown := next(_unknown_fields(value, data), None):
            raise ValueError(f"unexpected field {unknown!r}")
        return value

    def load_known(self, data: Any) -> Any:
        if data is None:
            return None
        if UNSET not in (text := json.dumps(data)):
            return _briefly(self._adapter.validate_json, text)
        value = _briefly(self._adapter.validate_json, json.dumps(_without_marks(data)))
        for part, fields in _objects(value, data):
            if isinstance(part, pydantic.BaseModel):
                unset = _marked(fields)
                part.model_fields_set.difference_update(name for name, keys in _keys(part).items() if keys & unset)
        return value


def _mark_unset(value: Any, data: Any, omits: Omission) -> None:
    """Remove each unset field of each model in `value` from `data`, or else list it under `UNSET`."""
    for model, fields in list(_objects(value, data)):
        if not isinstance(model, pydantic.BaseModel):
            continue
        for name, field in type(model).model_fields.items():
            key = field.serialization_alias or name
            if name in model.model_fields_set or key not in fields:
                continue
            if omits(field, getattr(model, name)):
                del fields[key]
            else:
                fields.setdefault(UNSET, []).append(key)


def _marked(fields: Mapping[str, Any]) -> set[str]:
    return set(map(str, names)) if isinstance(names := fields.get(UNSET), list) else set()


def _without_marks(data: Any) -> Any:
    if isinstance(data, dict):
        return {key: _without_marks(each) for key, each in data.items() if key != UNSET}
    return [_without_marks(each) for each in data] if isinstance(data, list) else data


def _unknown_fields(value: Any, data: Any) -> Iterator[str]:
    """The keys in `data` that validation has dropped as it made `value`. One that the sender never set is no loss."""
    for part, fields in _objects(value, data):
        if isinstance(part, Mapping):  # Only a TypedDict drops keys.
            known = part.keys() if len(part) < len(fields) else fields.keys()
        elif _handles_other_keys(part.__class__):
            continue
        else:
            known = set().union(*_keys(part).values())  # type: ignore[assignment]
        yield from sorted(map(str, fields.keys() - known - _marked(fields) - {UNSET}))


@functools.lru_cache(1024)
def _handles_other_keys(kind: Any) -> bool:
    """Whether the class states what becomes of keys that are not its fields, or has code that may read them."""
    config = getattr(kind, "model_config", None) or getattr(kind, "__pydantic_config__", {})
    validators = getattr(getattr(kind, "__pydantic_decorators__", None), "model_validators", {})
    has_own_code = getattr(kind, "__pydantic_custom_init__", False)
    return bool(config.get("extra") or has_own_code or any(each.info.mode != "after" for each in validators.values()))


def _objects(value: Any, data: Any) -> Iterator[tuple[Any, dict[Any, Any]]]:
    """Pair each model, dataclass and mapping in `value` with the object in `data` that stands for it."""
    pairs: Any = ()
    if isinstance(value, pydantic.RootModel):
        pairs = [(value.root, data)]
    elif isinstance(data, list) and isinstance(value, (list, tuple, deque)) and len(value) == len(data):
        pairs = zip(value, data, strict=True)
    elif isinstance(data, dict) and isinstance(value, Mapping):
        yield value, data
        if len(value) == len(data) and value.keys() != data.keys():  # The keys were converted.
            pairs = zip(value.values(), data.values(), strict=True)
        else:
            pairs = [(value[key], data[key]) for key in value.keys() & data.keys()]
    elif isinstance(data, dict) and is_record(value):
        yield value, data
        found = ((name, key) for name, keys in _keys(value).items() for key in keys & data.keys())
        pairs = [(getattr(value, name, None), data[key]) for name, key in found]
    for part, its_data in pairs:
        if isinstance(its_data, (dict, list)):
            yield from _objects(part, its_data)


def _keys(record: Any) -> Mapping[str, set[Any]]:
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


def _briefly(validate: Callable[[Any], Any], value: object) -> Any:
    """Pydantic's messages have several lines, and quote the value, which may be confidential."""
    try:
        return validate(value)
    except pydantic.ValidationError as error:
        first = error.errors()[0]
        raise ValueError(": ".join([*map(str, first["loc"]), first["msg"]])) from None
