"""Converts the arguments and results of tasks to plain JSON and back, by their annotations.

A value whose annotation is missing, unknown or a JSON type is only checked. Pydantic converts the rest.
"""

from __future__ import annotations

import annotationlib
import contextlib
import functools
import inspect
import json
import types
import typing
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Literal

from .. import _markers
from .._value_types import BytesText, with_types
from .._work import NeedsNewerWorker, log
from ._changes import MeaningChanged
from ._json_types import ARRAYS, OBJECTS, SCALARS, JsonType, alias_target, is_typed_dict

if TYPE_CHECKING:
    from ._models import Converter

#: `load` raises `UnknownField` for a field that the annotation lacks, and `load-known` drops that field.
Direction = Literal["dump", "load", "load-known"]

_ANNOTATION_ERRORS = (AttributeError, NameError, RuntimeError, SyntaxError, TypeError)
_NONE_ADVICE = "if it is the ID of a new row, save or flush that first; otherwise annotate it with | None"


class UnknownField(NeedsNewerWorker):
    """An argument fits its annotation, but has a field that this version of its type lacks."""


def signature(function: Callable[..., object], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Like `inspect.signature`, but an annotation may have a name that is not defined yet, or never is."""
    return inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=annotationlib.Format.FORWARDREF)


class Conversion:
    """Converts the arguments and the result of one function to JSON and back.

    Annotations are read at first use, when the names that they refer to are defined.
    """

    def __init__(self, function: Callable[..., object]) -> None:
        self.signature = signature(function)
        #: Whether a decorator stands before the function, and may supply some of its arguments.
        self.is_decorated = hasattr(function, "__wrapped__")
        self._function = function
        self._has_warned = False

    def parse(self, text: bytes) -> Any:
        """Parse a body. Only the arguments that are converted keep their markers."""
        named = _markers.loads(text)
        if _markers.has_markers(text) and isinstance(named, dict):
            return {str(name): each if name in self._converters else _plain(each) for name, each in named.items()}
        return named

    @functools.cached_property
    def has_fields(self) -> bool:
        """Whether the annotation of some argument selects the fields of an object."""
        return any(each.has_fields for name, each in self._converters.items() if name != "return")

    def with_types(self, data: Any) -> Any:
        """Return converted arguments, or a converted result, with the list of the strings that are bytes."""
        return with_types(data) if self._has_bytes else data

    @functools.cached_property
    def _has_bytes(self) -> bool:
        return any(each.has_bytes for each in self._converters.values())

    def arguments(
        self, direction: Direction, named: Mapping[str, Any], *, may_be_verbatim: bool = False
    ) -> dict[str, Any]:
        """Convert `BoundArguments.arguments`, or raise `TypeError`. `arguments_json` takes `Verbatim` ones."""
        if direction == "dump":
            self._check(named)
        converted = dict(named)
        for name in self._converters.keys() & named.keys():
            kind, value = self.signature.parameters[name].kind, named[name]
            convert = functools.partial(self._convert, direction, name)
            if kind is inspect.Parameter.VAR_POSITIONAL:
                converted[name] = [_markers.parsed(convert(each)) for each in value]
            elif kind is inspect.Parameter.VAR_KEYWORD:
                converted[name] = {key: _markers.parsed(convert(each)) for key, each in dict(value).items()}
            else:
                converted[name] = convert(value) if may_be_verbatim else _markers.parsed(convert(value))
        return converted

    def dump_result(self, value: Any) -> Any:
        """Return the result as its annotation filters it, or raise `TypeError`."""
        if (converter := self._converters.get("return")) is None:
            return value
        try:
            return _markers.parsed(self._dump("return", value))
        except MeaningChanged as error:
            raise TypeError(f"the result cannot be sent: {error}") from None
        except (TypeError, ValueError) as error:
            with contextlib.suppress(TypeError, ValueError):
                return converter.filter_json(value)
            if not converter.has_fields or isinstance(value, SCALARS):
                return value  # There are no fields to filter out.
            raise TypeError(f"the result does not fit its annotation: {error}") from None

    def load_result(self, data: Any) -> Any:
        """A result that does not fit, as one of another version of the task, is returned as plain JSON."""
        with contextlib.suppress(TypeError, ValueError):
            if converter := self._converters.get("return"):
                return converter.load(data)
        return _plain(data)

    def _check(self, named: Mapping[str, Any]) -> None:
        """Refuse the arguments of plain JSON that do not fit. A parameter's default always does."""
        for name, (parameter, kind) in self._json_types.items():
            if (value := named.get(name, parameter.default)) is parameter.default:
                continue
            if (misfit := kind.find_misfit(value)) is None or value == parameter.default:
                continue
            if misfit.value is None:
                raise _excluded_none(name)
            advice = "convert the value, or change the annotation"
            raise TypeError(f"the argument {name!r} does not fit its annotation: {misfit}; {advice}")

    def _convert(self, direction: Direction, name: str, value: Any) -> Any:
        if value is None and direction == "dump" and not self._allows_none(name):
            raise _excluded_none(name)
        try:
            if direction == "dump":
                return self._dump(name, value)
            loaded = self._converters[name].load(value)
        except MeaningChanged as error:
            raise TypeError(f"the argument {name!r} cannot be sent: {error}") from None
        except ValueError as error:
            raise TypeError(f"the argument {name!r} does not fit its annotation: {error}") from None
        if direction == "load" and (field := self._converters[name].unknown_field(loaded, value)):
            raise UnknownField(f"the argument {name!r} has the unexpected field {field!r}")
        return loaded

    def _allows_none(self, name: str) -> bool:
        return self.signature.parameters[name].default is None or self._converters[name].allows_none

    def _dump(self, name: str, value: Any) -> Any:
        converter = self._converters[name]
        data, changes = converter.dump(value, is_result=name == "return")
        change = next((each for each in changes if each.is_flattened() and converter.has_untyped_part), None)
        advice = "annotate that part with its type, or convert it to JSON yourself"
        if not change and converter.has_union:
            change = next((each for each in changes if each.is_other_type()), None)
            advice = "the members of its union have the same JSON; annotate one of them, or convert the value yourself"
        if change and name != "return":
            raise MeaningChanged(f"{change}: {advice}")
        if change and not self._has_warned:  # The work is done, so a changed result is better than none.
            self._has_warned = True
            task = getattr(self._function, "__name__", self._function)
            log.warning("task %s: the result is sent as pydantic converts it, although %s", task, change)
        return data

    @functools.cached_property
    def _converters(self) -> dict[str, Converter]:
        return {name: found for name, each in self._annotations.items() if (found := _converter(each))}

    @functools.cached_property
    def _json_types(self) -> dict[str, tuple[inspect.Parameter, JsonType]]:
        """The parameters that have an annotation, but no converter."""
        found = {}
        for name, parameter in self.signature.parameters.items():
            annotation = self._annotations[name]
            if parameter.kind is parameter.VAR_POSITIONAL:
                annotation = types.GenericAlias(list, annotation)
            elif parameter.kind is parameter.VAR_KEYWORD:
                annotation = types.GenericAlias(dict, (str, annotation))
            if name not in self._converters and (kind := _json_type(annotation)):
                found[name] = parameter, kind
        return found

    @functools.cached_property
    def _annotations(self) -> dict[str, Any]:
        return self._resolve_annotations()

    def _resolve_annotations(self) -> dict[str, Any]:
        annotations = {name: parameter.annotation for name, parameter in self.signature.parameters.items()}
        annotations["return"] = self.signature.return_annotation
        namespace = getattr(inspect.unwrap(self._function), "__globals__", {})
        return {name: _resolve(each, namespace) for name, each in annotations.items()}


def _plain(data: Any) -> Any:
    """Return JSON without its markers."""
    return json.loads(json.dumps(data)) if isinstance(data, (dict, list, BytesText)) else data


def _resolve(annotation: object, namespace: dict[str, Any]) -> Any:
    try:
        holder: Any = types.SimpleNamespace(__annotations__={"value": annotation})
        return typing.get_type_hints(holder, namespace, include_extras=True)["value"]
    except _ANNOTATION_ERRORS:
        return Any  # Its name exists only for type checkers.


def _converter(annotation: Any) -> Converter | None:
    try:
        if _is_json(annotation, frozenset()):
            return None
        from ._models import Converter

        return Converter(annotation)
    except _ANNOTATION_ERRORS:
        return None  # Pydantic does not support the type.


def _json_type(annotation: Any) -> JsonType | None:
    with contextlib.suppress(*_ANNOTATION_ERRORS):
        if annotation not in (Any, inspect.Parameter.empty):
            return JsonType(annotation)
    return None


def _excluded_none(name: str) -> TypeError:
    return TypeError(f"the argument {name!r} has a None that its annotation excludes: {_NONE_ADVICE}")


def _is_json(annotation: Any, enclosing: frozenset[int]) -> bool:
    if annotation in (Any, object, inspect.Parameter.empty, *SCALARS) or id(annotation) in enclosing:
        return True
    origin, parts = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
    if origin is Literal:
        return all(type(part) in SCALARS for part in parts)
    if origin in OBJECTS and parts and parts[0] not in (str, Any):
        return False
    if origin is typing.Annotated:
        parts = parts[:1]
    elif is_typed_dict(origin):
        parts = tuple(typing.get_type_hints(origin).values())
    elif aliased := alias_target(origin):
        parts = (aliased, *parts)
    elif origin not in (typing.Union, types.UnionType, *ARRAYS, *OBJECTS):
        return isinstance(origin, (typing.TypeVar, typing.ForwardRef))
    return all(_is_json(part, enclosing | {id(annotation)}) for part in parts)
