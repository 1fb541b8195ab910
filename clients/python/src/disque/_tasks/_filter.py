"""Reduces a result that does not fit its annotation to the fields that the annotation declares.

Pydantic filters only what it can validate, so this module follows the annotation's core schema itself.
"""

import dataclasses
import math
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Set
from typing import Any

import pydantic_core  # type: ignore[import-not-found, unused-ignore]

from ._changes import is_record

#: A node of a core schema.
Schema = dict[str, Any]

_ANY: Schema = {"type": "any"}
_RECORDS = ("typed-dict", "model-fields", "dataclass-args")
_MAPPINGS = ("dict", "ordered-dict", "counter")
#: The keys under which a node has the schema that it wraps.
_WRAPPED = ("schema", "lax_schema", "json_schema")


class Filter:
    """Reduces a value to the fields that one annotation declares.

    Raises `ValueError` rather than pass on a secret, or an object that it cannot filter.
    """

    def __init__(self, root: Schema, classes: Set[type]) -> None:
        self._root = root
        self._classes = tuple(classes)
        self._definitions = {each["ref"]: each for each in nested_dicts(root) if isinstance(each.get("ref"), str)}

    def apply(self, value: Any) -> Any:
        """Return plain JSON."""
        return self._filter(value, [self._root])

    def _filter(self, value: Any, schemas: Iterable[Schema]) -> Any:
        """Filter a value that may follow any of `schemas`, as in a union. `kinds` are those without their wrappers."""
        if value is None:
            return None
        kinds = list(self._unwrap(schemas))
        if any(map(_is_secret, kinds)):
            raise ValueError("it has a secret")
        if is_record(value):
            if not isinstance(value, self._classes) and not any(each["type"] == "any" for each in kinds):
                raise ValueError("it has an object of another class")
            return self._filter(_contents(value), kinds)
        if isinstance(value, Mapping):
            return self._filter_object(value, kinds)
        if isinstance(value, (list, tuple, deque, Set)):
            return [self._filter(each, _item_schemas(kinds, at) or _untyped(kinds)) for at, each in enumerate(value)]
        if isinstance(value, float) and not math.isfinite(value):
            raise ValueError("it has a number that is not finite")
        if isinstance(value, Iterator):
            raise ValueError("its validation has used up an iterator")
        return pydantic_core.to_jsonable_python(value)

    def _filter_object(self, value: Mapping[Any, Any], kinds: list[Schema]) -> dict[str, Any]:
        records = [each for each in kinds if each["type"] in _RECORDS]
        records = [each for each in records if self._has_literals_of(each, value)] or records
        of_any_key = [each.get("values_schema", _ANY) for each in kinds if each["type"] in _MAPPINGS]
        if not records and not of_any_key:
            of_any_key = _untyped(kinds)
        declared = [(_fields(each), _schema_of_extra_keys(each)) for each in records]
        kept = {}
        for key, each in value.items():
            of_this_key = [fields.get(key, extra) for fields, extra in declared]
            schemas = [schema for schema in of_this_key if schema] + of_any_key
            if schemas:
                kept[key] = self._filter(each, schemas)
        if value and not kept:
            raise ValueError("it has none of the fields")
        return dict(pydantic_core.to_jsonable_python(kept))  # This converts the keys.

    def _has_literals_of(self, record: Schema, value: Mapping[Any, Any]) -> bool:
        """Whether the value agrees with the `Literal` fields of a record, which tell the members of a union apart."""
        for key, schema in _fields(record).items():
            kinds = list(self._unwrap([schema])) if schema and key in value else []
            if kinds and all(each["type"] == "literal" and value[key] not in each["expected"] for each in kinds):
                return False
        return True

    def _unwrap(self, schemas: Iterable[Any]) -> Iterator[Schema]:
        """Yield the schemas without their unions, references, defaults and validators."""
        for each in schemas:
            schema = each[0] if isinstance(each, tuple) else each  # A member of a union may have a label.
            inner = self._inner_schemas(schema)
            if inner and not _is_secret(schema):
                yield from self._unwrap(inner)
            else:
                yield schema

    def _inner_schemas(self, schema: Schema) -> list[Any]:
        """The schemas that this one refers to, wraps or chooses from. Of a chain of validators, that is the first."""
        if schema["type"] == "definition-ref":
            inner = [self._definitions[schema["schema_ref"]]]
        else:
            choices = schema.get("choices", ())
            inner = [schema[key] for key in _WRAPPED if key in schema] + schema.get("steps", [])[:1]
            inner += choices.values() if isinstance(choices, dict) else choices
        if schema.get("config", {}).get("extra_fields_behavior") == "allow":
            return [part | {"extra_behavior": "allow"} for part in inner]
        return inner


def nested_dicts(data: Any) -> Iterator[dict[str, Any]]:
    if isinstance(data, dict):
        yield data
    if isinstance(data, (dict, list, tuple)):
        for each in data.values() if isinstance(data, dict) else data:
            yield from nested_dicts(each)


def _contents(record: Any) -> Any:
    if dataclasses.is_dataclass(record):
        return {field.name: getattr(record, field.name, None) for field in dataclasses.fields(record)}
    return record.model_dump(by_alias=True, round_trip=True, warnings=False)


def _fields(record: Schema) -> dict[str, Schema | None]:
    """The schema for each key that a field may have. It is `None` if the field is excluded."""
    fields = record["fields"]
    by_name = fields if isinstance(fields, dict) else {each["name"]: each for each in fields}
    found: dict[str, Schema | None] = {}
    for name, field in by_name.items():
        for key, *below in _paths_of(name, field):
            if field.get("serialization_exclude"):
                found[key] = None
            else:
                # If the field is nested below this key, its schema does not describe the key's value.
                found[key] = _ANY if below else field["schema"]
    return found | {each.get("alias") or each["property_name"]: _ANY for each in record.get("computed_fields", ())}


def _paths_of(name: str, field: Schema) -> list[list[Any]]:
    """The paths at which data may have a field. An alias is a key, a path of keys, or a list of such paths."""
    alias = field.get("validation_alias") or name
    if isinstance(alias, str):
        alias = [alias]
    aliases = alias if isinstance(alias[0], list) else [alias]
    return [*aliases, [name], [field.get("serialization_alias") or name]]


def _schema_of_extra_keys(record: Schema) -> Schema | None:
    return _ANY if record.get("extra_behavior") == "allow" else None


def _item_schemas(kinds: list[Schema], index: int) -> list[Schema]:
    """The schemas that an item of a list or tuple may follow."""
    found: list[Schema] = []
    for kind in kinds:
        items = kind.get("items_schema", [])
        if kind["type"] in ("named-tuple", "call"):  # Older versions of pydantic use the second for a named tuple.
            items = [each["schema"] for each in kind.get("fields") or kind["arguments_schema"]["arguments_schema"]]
        at = min(index, kind.get("variadic_item_index", index))
        found += [items] if isinstance(items, dict) else items[at : at + 1]
    return found


def _untyped(kinds: list[Schema]) -> list[Schema]:
    """The schemas for the parts of an object or array that the annotation does not expect there."""
    if any(each.get("type") in (*_RECORDS, "definition-ref") or _is_secret(each) for each in nested_dicts(kinds)):
        raise ValueError("it has another structure")
    return [_ANY]


def _is_secret(schema: Schema) -> bool:
    """The secret types of pydantic have nothing else in common in their schemas than the name of their serializer."""
    function = schema.get("serialization", {}).get("function")
    return getattr(function, "__module__", "") == "pydantic.types" and "secret" in function.__qualname__.lower()
