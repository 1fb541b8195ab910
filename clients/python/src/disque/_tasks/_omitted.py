"""Refuses an argument that would lose the value of a field, because its type leaves that field out of the JSON."""

from collections.abc import Iterator, Mapping
from typing import Any

from ._changes import MeaningChanged, fields_of, find_changes, is_record
from ._pairs import keys_of, objects_in


def refuse_omitted(sent: Any, copy: Any, data: Any) -> None:
    """Raise `MeaningChanged` for such a field. `data` is the JSON of `sent`, and `copy` what the receiver gets."""
    copies = {id(fields): part for part, fields in objects_in(copy, data)}
    for part, fields in objects_in(sent, data):
        for name in _lost_fields(part, copies.get(id(fields)), fields):
            advice = "pass it as an argument of its own, or send a value without it"
            raise MeaningChanged(f"the field {name} is left out of the JSON, and would lose its value: {advice}")


def _lost_fields(part: Any, copy: Any, fields: dict[str, Any]) -> Iterator[str]:
    if isinstance(part, Mapping) and isinstance(copy, Mapping) and len(copy) < len(part):
        yield from (key for key in part if isinstance(key, str) and key not in copy and key not in fields)
    elif is_record(part) and is_record(copy):
        arrived, keys = fields_of(copy), keys_of(part)
        for name, value in fields_of(part).items():
            is_omitted = name in keys and keys[name].isdisjoint(fields) and not _is_made_anew(part, name)
            if is_omitted and name in arrived and any(find_changes(value, arrived[name])):
                yield name


def _is_made_anew(record: Any, name: str) -> bool:
    """Whether the caller has left the field to a factory, so that each instance is meant to have its own value."""
    field = getattr(type(record), "model_fields", {}).get(name)
    if field is None or name in record.model_fields_set:
        return False
    return field.default_factory not in (None, list, dict, set)
