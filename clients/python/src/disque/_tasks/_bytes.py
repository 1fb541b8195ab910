"""Makes pydantic write any bytes, and read them in the form of each language. By itself, it knows only UTF-8 text."""

import contextlib
import contextvars
import functools
import json
from collections.abc import Callable, Collection
from typing import Any

import pydantic  # type: ignore[import-not-found, unused-ignore]
import pydantic_core  # type: ignore[import-not-found, unused-ignore]

from .._markers import parsed
from .._value_types import BytesText, bytes_as_json, bytes_of_numbers, map_json, texts_in
from ._filter import Schema, nested_dicts

#: Replaces a node of a core schema, given the configuration that applies to it. `None` goes on to its parts.
type _Edit = Callable[[Schema, Schema], Schema | None]

#: These keys of a node hold no schema of a JSON value.
_OTHER_KEYS = frozenset({"config", "default", "expected", "keys_schema", "members", "metadata", "serialization"})
#: Pydantic copies each string, so the strings that stand for bytes are known by their text during one call.
_texts: contextvars.ContextVar[dict[str, bytes]] = contextvars.ContextVar("texts")


class BytesAdapter:
    """Stands in for the `TypeAdapter` of an annotation that has bytes."""

    def __init__(self, adapter: Any) -> None:
        self._adapter = adapter
        self.core_schema = adapter.core_schema
        self.validate_python = adapter.validate_python
        # A model's own serializer and validator would ignore the edits.
        self._writer = pydantic_core.SchemaSerializer(_edited(self.core_schema, _for_writing, {}), _use_prebuilt=False)
        self._reader = pydantic_core.SchemaValidator(_edited(self.core_schema, _for_reading, {}), _use_prebuilt=False)
        #: An iterator would fail only as the task reads it.
        self._is_lazy = _has("generator", self.core_schema)
        self.dump_json = self._writer.to_json
        self.dump_python = self._writer.to_python

    def validate_json(self, text: str | bytes) -> Any:
        """What pydantic can read keeps that meaning, such as a list for `bytes | list[int]`."""
        if not (self._is_lazy or _texts.get({})):
            with contextlib.suppress(pydantic.ValidationError):
                return self._adapter.validate_json(text)
        return self._reader.validate_json(text)

    def load(self, data: Any) -> Any:
        """Validate parsed JSON, which may have `BytesText`s."""
        with _texts.set({str(text): text.to_bytes() for _, text in texts_in(data)}):
            return self.validate_json(json.dumps(data))


def record_texts(write: Callable[[], str]) -> tuple[str, Collection[str]]:
    """Return the JSON that the function writes with a `BytesAdapter`, and the strings in it that stand for bytes."""
    with _texts.set(texts := dict[str, bytes]()):
        return write(), texts


def mark_texts(data: Any, texts: Collection[str]) -> Any:
    """Return parsed JSON in which each of these strings is a `BytesText`."""
    return map_json(parsed(data), lambda each: BytesText(each) if isinstance(each, str) and each in texts else None)


def has_bytes(adapter: Any) -> bool:
    adapter.rebuild(raise_errors=False)  # A model may defer its schema until its first use.
    return _has("bytes", adapter.core_schema)


def _has(kind: str, schema: Schema) -> bool:
    return any(each.get("type") == kind for each in nested_dicts(schema))


def _edited(node: Any, edit: _Edit, config: Schema) -> Any:
    """Return a copy of a core schema, or of a part of one."""
    if isinstance(node, (list, tuple)):
        return type(node)(_edited(each, edit, config) for each in node)
    if not isinstance(node, dict):
        return node
    if not isinstance(node.get("type"), str):  # It maps names to fields, or tags to the members of a union.
        return {key: _edited(each, edit, config) for key, each in node.items()}
    config = node.get("config") or config
    if replaced := edit(node, config):
        return replaced
    return {key: each if key in _OTHER_KEYS else _edited(each, edit, config) for key, each in node.items()}


def _for_writing(node: Schema, config: Schema) -> Schema | None:
    """A type that states its own form for bytes keeps it."""
    if node["type"] != "bytes":
        return None
    if "serialization" in node or config.get("ser_json_bytes", "utf8") != "utf8":
        return node
    return node | {"serialization": {"type": "function-plain", "function": _write, "when_used": "json"}}


def _write(value: Any) -> Any:
    if not isinstance(value, bytes):
        raise pydantic_core.PydanticSerializationUnexpectedValue("expected bytes")  # A union tries its next member.
    data = bytes_as_json(value)
    if isinstance(data, str) and (texts := _texts.get(None)) is not None:
        texts[data] = value
    return data


def _for_reading(node: Schema, config: Schema) -> Schema | None:
    owner = getattr(node["function"].get("function"), "__self__", None) if node["type"] == "function-after" else None
    if isinstance(owner, pydantic.EncodedBytes):
        return _after(functools.partial(_read_encoded, owner.encoder), node)
    if node["type"] == "bytes":
        of_text = pydantic_core.SchemaValidator(
            {"type": "bytes"}, {"val_json_bytes": config.get("val_json_bytes", "utf8")}
        )
        return _after(functools.partial(_read, of_text), node)
    if node.get("custom_init") and not node.get("root_model"):
        records = (each for each in nested_dicts(node) if each.get("type") == "model-fields")
        fields = next(records, Schema(fields={}))["fields"].items()
        keys = {
            key for name, field in fields if _has_only_bytes(field) for key in (name, field.get("serialization_alias"))
        }
        return _after(functools.partial(_read_fields, keys), node)
    return None


def _after(function: Callable[[Any], Any], node: Schema) -> Schema:
    """Return a node that gives its input to the function first."""
    inner = {key: each for key, each in node.items() if key != "ref"}
    outer = {"type": "function-before", "function": {"type": "no-info", "function": function}, "schema": inner}
    return outer | {"ref": node["ref"]} if "ref" in node else outer


def _bytes_of(data: Any) -> bytes | None:
    return _texts.get({}).get(data) if isinstance(data, str) else bytes_of_numbers(data)


def _read(of_text: Any, data: Any) -> Any:
    if (found := _bytes_of(data)) is not None:
        return found
    return of_text.validate_json(json.dumps(data)) if isinstance(data, str) else data


def _read_encoded(encoder: Any, data: Any) -> Any:
    """`Base64Bytes` and its like decode their input."""
    found = _bytes_of(data)
    return data if found is None else encoder.encode(found)


def _has_only_bytes(field: Schema) -> bool:
    return _has("bytes", field) and not any(_has(kind, field) for kind in ("str", "int", "any", "function-after"))


def _read_fields(keys: set[str], data: Any) -> Any:
    """A model with an `__init__` of its own, as in SQLModel, validates its fields with the unedited schema."""
    if not isinstance(data, dict):
        return data
    return {key: map_json(each, _bytes_unless_empty_list) if key in keys else each for key, each in data.items()}


def _bytes_unless_empty_list(data: Any) -> bytes | None:
    return None if data == [] else _bytes_of(data)
