"""Converts the arguments and results of tasks to plain JSON and back, by their annotations.

A value whose annotation is missing, unknown or a JSON type is not converted. Pydantic does the rest.
"""

from __future__ import annotations

import annotationlib
import collections.abc
import contextlib
import functools
import inspect
import json
import types
import typing
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Literal

from .. import _markers
from .._work import NeedsNewerWorker, log
from ._changes import MeaningChanged

if TYPE_CHECKING:
    from ._models import Converter

#: `load` raises `UnknownField` for a field that the annotation lacks, and `load-known` drops that field.
Direction = Literal["dump", "load", "load-known"]
#: Whether a value is or has a `None` that its annotation excludes.
NoneCheck = Callable[[Any], bool]

_ANNOTATION_ERRORS = (AttributeError, NameError, RuntimeError, SyntaxError, TypeError)
_JSON_SCALARS = (type(None), bool, int, float, str)
_JSON_ARRAYS = (list, collections.abc.Sequence, collections.abc.Iterable, collections.abc.Collection)
_JSON_OBJECTS = (dict, collections.abc.Mapping, collections.abc.MutableMapping)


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
        """Parse a body. Only the arguments that are converted keep the markers of their unset fields."""
        named = _markers.loads(text)
        if _markers.has_unset(text) and isinstance(named, dict):
            return {str(name): each if name in self._converters else _plain(each) for name, each in named.items()}
        return named

    @functools.cached_property
    def has_fields(self) -> bool:
        """Whether the annotation of some argument selects the fields of an object."""
        return any(each.has_fields for name, each in self._converters.items() if name != "return")

    def arguments(
        self, direction: Direction, named: Mapping[str, Any], *, may_be_verbatim: bool = False
    ) -> dict[str, Any]:
        """Convert `BoundArguments.arguments`, or raise `TypeError`. `arguments_json` takes `Verbatim` ones."""
        if direction == "dump":
            self._refuse_none(named)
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
            if not converter.has_fields or isinstance(value, _JSON_SCALARS):
                return value  # There are no fields to filter out.
            raise TypeError(f"the result does not fit its annotation: {error}") from None

    def load_result(self, data: Any) -> Any:
        """A result that does not fit, as one of another version of the task, is returned as plain JSON."""
        with contextlib.suppress(TypeError, ValueError):
            if converter := self._converters.get("return"):
                return converter.load(data)
        return _plain(data)

    def _refuse_none(self, named: Mapping[str, Any]) -> None:
        for name, finds_none in self._none_checks.items():
            if name in named and finds_none(named[name]):
                advice = "if it is the ID of a new row, save or flush that first; otherwise annotate it with | None"
                raise TypeError(f"the argument {name!r} has a None that its annotation excludes: {advice}")

    def _convert(self, direction: Direction, name: str, value: Any) -> Any:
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

    def _dump(self, name: str, value: Any) -> Any:
        converter = self._converters[name]
        data, changes = converter.dump(value, is_result=name == "return")
        change = next((each for each in changes if each.is_flattened() and converter.has_untyped_part), None)
        if change and name != "return":
            raise MeaningChanged(f"{change}: annotate that part with its type, or convert it to JSON yourself")
        if change and not self._has_warned:  # The work is done, so a changed result is better than none.
            self._has_warned = True
            task = getattr(self._function, "__name__", self._function)
            log.warning("task %s: the result is sent as pydantic converts it, although %s", task, change)
        return data

    @functools.cached_property
    def _converters(self) -> dict[str, Converter]:
        return {name: found for name, each in self._annotations.items() if (found := _converter(each))}

    @functools.cached_property
    def _none_checks(self) -> dict[str, NoneCheck]:
        """A default of `None` allows that value."""
        checks = {}
        for name, parameter in self.signature.parameters.items():
            converter = self._converters.get(name)
            if parameter.default is None or (converter and converter.allows_none):
                continue
            if check := _is_none if converter else _none_check(self._annotations[name]):
                is_variadic = parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)
                checks[name] = functools.partial(_any_item, check) if is_variadic else check
        return checks

    @functools.cached_property
    def _annotations(self) -> dict[str, Any]:
        return self._resolve_annotations()

    def _resolve_annotations(self) -> dict[str, Any]:
        annotations = {name: parameter.annotation for name, parameter in self.signature.parameters.items()}
        annotations["return"] = self.signature.return_annotation
        namespace = getattr(inspect.unwrap(self._function), "__globals__", {})
        return {name: _resolve(each, namespace) for name, each in annotations.items()}


def _plain(data: Any) -> Any:
    """Return JSON without the markers of unset fields."""
    return json.loads(json.dumps(data)) if isinstance(data, (dict, list)) else data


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


def _none_check(annotation: Any) -> NoneCheck | None:
    """Return the check for a JSON scalar, or for a list or dict of them. Other annotations may allow `None`."""
    origin, parts = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
    if origin is typing.Annotated:
        return _none_check(parts[0])
    if supertype := getattr(origin, "__supertype__", None):
        return _none_check(supertype)
    if origin in (*_JSON_ARRAYS, *_JSON_OBJECTS):
        item = _none_check(parts[-1]) if parts else None
        return (lambda value: value is None or _any_item(item, value)) if item else _is_none
    if origin in (typing.Union, types.UnionType):
        return _is_none if all(map(_none_check, parts)) else None
    return _is_none if origin in (bool, int, float, str) or (origin is Literal and None not in parts) else None


def _is_none(value: object) -> bool:
    return value is None


def _any_item(check: NoneCheck, value: object) -> bool:
    items = value.values() if isinstance(value, dict) else value if isinstance(value, (list, tuple)) else ()
    return any(map(check, items))


def _is_json(annotation: Any, enclosing: frozenset[int]) -> bool:
    if annotation in (Any, object, inspect.Parameter.empty, *_JSON_SCALARS) or id(annotation) in enclosing:
        return True
    origin, parts = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
    if origin is Literal:
        return all(type(part) in _JSON_SCALARS for part in parts)
    if origin in _JSON_OBJECTS and parts and parts[0] not in (str, Any):
        return False
    if origin is typing.Annotated:
        parts = parts[:1]
    elif inspect.isclass(origin) and issubclass(origin, dict) and hasattr(origin, "__total__"):  # A TypedDict.
        parts = tuple(typing.get_type_hints(origin).values())
    elif aliased := getattr(origin, "__supertype__", None) or getattr(origin, "__value__", None):
        parts = (aliased, *parts)  # A NewType, or an alias of the `type` statement.
    elif origin not in (typing.Union, types.UnionType, *_JSON_ARRAYS, *_JSON_OBJECTS):
        return isinstance(origin, (typing.TypeVar, typing.ForwardRef))
    return all(_is_json(part, enclosing | {id(annotation)}) for part in parts)
