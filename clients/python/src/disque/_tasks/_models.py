"""Converts values of one annotated type with pydantic, and checks that none changes its meaning.

Importing pydantic takes a tenth of a second, so this module is imported only for a type that needs it.
"""

import contextlib
import dataclasses
import functools
import json
import re
from collections.abc import Callable, Iterator, Mapping
from enum import Enum
from typing import Any

import pydantic  # type: ignore[import-not-found, unused-ignore]

from .._markers import UNSET, UnsetKey, Verbatim, has_unset_key
from ._bytes import BytesAdapter, has_bytes, mark_texts, record_texts
from ._changes import Change, MeaningChanged, class_of, find_changes, is_record
from ._filter import Filter, nested_dicts
from ._non_finite import NonFiniteFinder
from ._omitted import refuse_omitted
from ._pairs import keys_of, models_in, objects_in, unordered

#: What pydantic writes instead of a `SecretStr`.
_MASKED = '"**********"'

#: Decides whether a field that is unset is left out of the JSON, given its `FieldInfo` and its value.
Omission = Callable[[Any, Any], bool]
#: The first of these with which a value keeps its meaning is used. A default other than `None` is sent if possible,
#: since the receiver may compute another. A union may need every field, and a validator may change a default.
_OMISSIONS: tuple[Omission, ...] = (
    lambda field, value: value is None and field.default is None,
    lambda field, value: False,
    lambda field, value: field.default_factory in (None, list, dict, set),
)


class Converter:
    """Converts the values of one annotation to JSON and back.

    `None` always passes. Each method raises `ValueError` for a value that does not fit.
    """

    def __init__(self, annotation: object) -> None:
        adapter = pydantic.TypeAdapter(annotation)
        self.has_bytes = has_bytes(adapter)
        self._adapter: Any = BytesAdapter(adapter) if self.has_bytes else adapter

    def dump(self, value: Any, *, is_result: bool) -> tuple[Any, list[Change]]:
        """Return plain or `Verbatim` JSON, and the parts whose representation changes. It reads the JSON back."""
        if value is None:
            return None, []
        valid = _briefly(self._adapter.validate_python, value)
        if is_lazy := isinstance(valid, Iterator):
            valid = _briefly(list, valid)
        source = iter(valid) if is_lazy else valid
        text, texts = record_texts(lambda: self._to_json(source)) if self.has_bytes else (self._to_json(source), ())
        # Validation may have converted an instance already, if its model has `revalidate_instances`.
        sent = value if is_record(value) and isinstance(value, class_of(valid)) else valid
        non_finite = self._non_finite.find(valid, is_lazy=is_lazy) if "null" in text else []
        is_simple, errors = self._is_simple(valid, text), list[ValueError]()
        for omits in _OMISSIONS:
            needs_markers = errors or not is_simple
            data = json.loads(text) if needs_markers or _may_be_refused(text) else Verbatim(text)
            parts = models_in(valid, data) if needs_markers else ()
            models = [(model, fields, dict(fields)) for model, fields in parts]
            for model, fields, _ in models:
                _mark_unset(model, fields, omits)
            try:
                copy = self.load(data) if models or data is None else _briefly(self.load_text, text)
                copy = _briefly(list, copy) if is_lazy else copy
                self._non_finite.check_kept(non_finite, copy, is_lazy=is_lazy)
                changes = [] if self._is_equal(sent, copy) else list(find_changes(sent, copy))
                if changes and not is_result:
                    refuse_omitted(sent, copy, json.loads(text))
                self._check_meaning(changes, text, data, is_result=is_result)
            except ValueError as error:
                errors.append(error)
                continue
            copies = {id(fields): model for model, fields in models_in(copy, data)} if changes else {}
            for model, fields, original in models:
                if changes:
                    _unmark_changed(model, copies.get(id(fields)), fields, original)
                _replace_unset_keys(fields, is_result=is_result)
            return mark_texts(data, texts) if texts else data, changes
        raise errors[0]

    def filter_json(self, value: Any) -> Any:
        """Return plain JSON with only the annotation's fields, for a result that `dump` has refused as not fitting.

        This also serves a type that cannot read what it writes, such as a model with a `serialization_alias`.
        """
        return Filter(self._adapter.core_schema, self._classes).apply(value)

    def load(self, data: Any) -> Any:
        if data is None:
            return None
        if isinstance(data, Verbatim):
            return _briefly(self.load_text, data.text.encode())
        value = _briefly(self._adapter.load, data) if self.has_bytes else _briefly(self.load_text, json.dumps(data))
        for part, fields in models_in(value, data) if has_unset_key(data) else ():
            if unset := _unset_keys(fields):
                part.model_fields_set.difference_update(name for name, keys in keys_of(part).items() if keys & unset)
        return value

    def load_text(self, text: str | bytes) -> Any:
        """Like `load`, for JSON without markers."""
        return self._adapter.validate_json(text)

    def unknown_field(self, value: Any, data: Any) -> str | None:
        """Return a key of `data` that `load` has dropped as it made `value`, unless the type writes that key itself."""
        if self._writes(value, data):
            return None
        if unknown := set(_dropped_keys(value, data)):
            with contextlib.suppress(ValueError):
                copy = self.load(data)  # Writing `value` would use up its iterators.
                unknown -= set(_dropped_keys(copy, json.loads(self._to_json(copy))))
        return min(unknown, default=None)

    @functools.cached_property
    def has_fields(self) -> bool:
        """Whether the annotation selects the fields of some object."""
        return any(each.get("type") in ("model", "dataclass", "typed-dict") for each in self._schemas)

    @functools.cached_property
    def has_untyped_part(self) -> bool:
        """Whether the annotation leaves the type of some part open, so that only JSON can arrive there."""
        return any(map(_is_untyped, self._schemas))

    @functools.cached_property
    def has_union(self) -> bool:
        """Whether the JSON alone must show which member of some union a value is."""
        return any(each.get("type") == "union" for each in self._schemas)

    @functools.cached_property
    def allows_none(self) -> bool:
        try:
            self._adapter.validate_python(None)
        except AttributeError, TypeError, ValueError:  # A validator may not expect it.
            return False
        return True

    @functools.cached_property
    def _schemas(self) -> list[dict[str, Any]]:
        return list(nested_dicts(self._adapter.core_schema))

    @functools.cached_property
    def _classes(self) -> set[type]:
        return {each["cls"] for each in self._schemas if isinstance(each.get("cls"), type)}

    @functools.cached_property
    def _non_finite(self) -> NonFiniteFinder:
        return NonFiniteFinder(self._adapter, self._schemas)

    @functools.cached_property
    def _is_transparent(self) -> bool:
        """Whether pydantic alone writes the type, and no two of its enums can be equal."""
        has_code = any(_is_opaque(each) for each in self._schemas)
        return not (has_code or self.has_untyped_part) and sum(issubclass(each, Enum) for each in self._classes) < 2

    @functools.cached_property
    def _has_defaults(self) -> bool:
        return any(each.get("type") == "default" for each in self._schemas)

    def _is_simple(self, value: Any, text: str) -> bool:
        """Whether it is certain that no field of the value is unset, so that its models need no markers."""
        return self._is_transparent and not (self._has_defaults and self._to_json(value, exclude_unset=True) != text)

    def _writes(self, value: Any, data: Any) -> bool:
        """Whether it is certain that the value has all of `data`. Pydantic finds that far sooner than `objects_in`."""
        write = functools.partial(self._adapter.dump_python, value, mode="json", by_alias=True, round_trip=True)
        with contextlib.suppress(TypeError, ValueError):
            if self._is_transparent:
                return any(write(exclude_none=each, warnings="error") == data for each in (False, True))
        return False

    def _is_equal(self, sent: Any, copy: Any) -> bool:
        """Whether `==` shows that `find_changes` would find nothing, which it does far sooner."""
        with contextlib.suppress(ArithmeticError, TypeError, ValueError):
            if self._is_transparent and all(map(_compares_fields, self._classes)):
                return bool(_comparable(sent) == _comparable(copy))
        return False

    def _to_json(self, value: Any, warnings: str = "error", *, exclude_unset: bool = False) -> str:
        options = {"by_alias": True, "round_trip": True, "ensure_ascii": True, "exclude_unset": exclude_unset}
        try:
            return str(self._adapter.dump_json(value, warnings=warnings, **options).decode())
        except ValueError as error:  # The rest of its message quotes the value.
            raise ValueError(
                " ".join(re.split(", input_value| with value|.input_value", str(error))[0].split())
            ) from None

    def _check_meaning(self, changes: list[Change], text: str, data: Any, *, is_result: bool) -> None:
        for change in changes:
            # The annotation of a result is a filter, so there a subclass may lose fields.
            is_filtered = is_result and type(change.copy) is not pydantic.BaseModel
            if change.is_other_class(self._classes) or (change.loses_fields() and not is_filtered):
                advice = "annotate it with its own class, and give the members of a union a Literal field"
                raise MeaningChanged(f"{change}: {advice}")
            if _MASKED in text and _MASKED.strip('"') in repr(change.copy):
                raise MeaningChanged("a secret would arrive as asterisks")
        changes = [each for each in changes if not each.is_upcast()]
        # If only the representation has changed, the copy has the same JSON as the value.
        if changes and unordered(json.loads(self._to_json(self.load(data), "none"))) != unordered(json.loads(text)):
            change = next((each for each in changes if type(each.sent) is type(each.copy)), changes[0])
            raise MeaningChanged(f"{change}: does a validator or a serializer convert it a second time?")


def _may_be_refused(text: str) -> bool:
    """Whether pydantic may have written a number that is not finite, which only the parsed JSON shows."""
    return text == "null" or "NaN" in text or "Infinity" in text


def _is_opaque(schema: dict[str, Any]) -> bool:
    """Whether the application writes this part itself, or it can be written only once, or it is a row of SQLModel."""
    is_row = hasattr(schema.get("cls"), "__table__")
    return is_row or "serialization" in schema or schema.get("type") == "generator"


def _comparable(value: Any) -> Any:
    """Pydantic compares models in Python. The fields of a list of them are compared in C."""
    if type(value) is list and len(kinds := set(map(type, value))) == 1 and isinstance(value[0], pydantic.BaseModel):
        return kinds, list(map(vars, value))
    return value


def _compares_fields(kind: type) -> bool:
    """Whether no record of this class, or of a subclass, has an `__eq__` that the application has written."""
    if not (issubclass(kind, pydantic.BaseModel) or dataclasses.is_dataclass(kind)):
        return True
    # A dataclass compiles its method from text.
    is_generated = getattr(getattr(kind.__eq__, "__code__", None), "co_filename", None) == "<string>"
    return (is_generated or kind.__eq__ is pydantic.BaseModel.__eq__) and all(
        map(_compares_fields, kind.__subclasses__())
    )


def _is_untyped(schema: dict[str, Any]) -> bool:
    kind = schema.get("type")
    is_bare = kind in ("dict", "list", "set", "frozenset") and {"values_schema", "items_schema"}.isdisjoint(schema)
    return is_bare or kind == "any" or schema.get("extra_fields_behavior") == "allow"


def _mark_unset(model: Any, fields: dict[str, Any], omits: Omission) -> None:
    """Remove each unset field from the JSON object of a model, or else make its key an `UnsetKey`."""
    declared, unset = type(model).model_fields, set()
    if declared and declared.keys().isdisjoint(vars(model)):
        raise MeaningChanged(f"a {type(model).__name__} has no values; refresh a database row after its commit")
    for name, field in declared.items():
        key = field.serialization_alias or name
        # The ORM fills a row of SQLModel without setting its fields, but a required field is never unset.
        if name in model.model_fields_set or key not in fields or field.is_required():
            continue
        if omits(field, getattr(model, name)):
            del fields[key]
        else:
            unset.add(key)
    _replace_items(fields, {UnsetKey(key) if key in unset else key: each for key, each in fields.items()})


def _unmark_changed(model: Any, copy: Any, fields: dict[str, Any], original: dict[str, Any]) -> None:
    """Undo `_mark_unset` for a model that arrives as a dict, and for each field that arrives with another value.

    That happens if a serializer has moved another model to this place.
    """
    if copy is None:
        return _replace_items(fields, original)
    for name in type(model).model_fields.keys() - model.model_fields_set:
        changes = find_changes(vars(model).get(name), vars(copy).get(name))
        if any(each.sent is None or type(each.sent) is type(each.copy) for each in changes):
            for key in map(str, keys_of(model)[name] & fields.keys()):
                fields[key] = fields.pop(key)  # This replaces the `UnsetKey` with plain text.


def _replace_items(fields: dict[str, Any], items: dict[str, Any]) -> None:
    fields.clear()
    fields.update(items)


def _replace_unset_keys(fields: dict[str, Any], *, is_result: bool) -> None:
    """Make each `UnsetKey` plain text again. An argument lists them under a key of its own."""
    if unset := _unset_keys(fields):
        plain = {str(key): each for key, each in fields.items()}
        _replace_items(fields, plain if is_result else plain | {UNSET: [key for key in plain if key in unset]})


def _unset_keys(fields: Mapping[str, Any]) -> set[str]:
    return {key for key in fields if type(key) is UnsetKey}


def _dropped_keys(value: Any, data: Any) -> Iterator[str]:
    """The keys in `data` that validation has dropped as it made `value`. One that the sender never set is no loss."""
    for part, fields in objects_in(value, data):
        if not _handles_other_keys(part.__class__):
            yield from _other_keys(part, fields) - _unset_keys(fields)


def _other_keys(part: Any, fields: dict[str, Any]) -> set[str]:
    if isinstance(part, Mapping):  # Only a TypedDict drops keys.
        return fields.keys() - part.keys() if len(part) < len(fields) else set()
    return set(fields).difference(getattr(part, "__pydantic_extra__", None) or (), *keys_of(part).values())


@functools.lru_cache(1024)
def _handles_other_keys(kind: Any) -> bool:
    """Whether the class states what becomes of keys that are not its fields, or has code that may read them."""
    config = getattr(kind, "model_config", None) or getattr(kind, "__pydantic_config__", {})
    validators = getattr(getattr(kind, "__pydantic_decorators__", None), "model_validators", {})
    has_own_code = getattr(kind, "__pydantic_custom_init__", False)
    return bool(config.get("extra") or has_own_code or any(each.info.mode != "after" for each in validators.values()))


def _briefly(validate: Callable[[Any], Any], value: object) -> Any:
    """Pydantic's messages have several lines, and quote the value, which may be confidential."""
    try:
        return validate(value)
    except pydantic.ValidationError as error:
        first = error.errors()[0]
        raise ValueError(": ".join([*map(str, first["loc"]), first["msg"]])) from None
