"""Finds each NaN and infinity in a value. Pydantic writes them as null, which an optional or untyped field accepts."""

import contextlib
import math
from collections import deque
from collections.abc import Iterator, Mapping, Set
from typing import Any

import pydantic_core  # type: ignore[import-not-found, unused-ignore]

from ._changes import MeaningChanged

#: What a model with `ser_json_inf_nan="strings"` writes.
_AS_TEXT = ("NaN", "Infinity", "-Infinity")


class NonFiniteFinder:
    """Finds NaN and infinity in the values of one annotation.

    It takes the annotation's `TypeAdapter`, and all nodes of its core schema.
    """

    def __init__(self, adapter: Any, schemas: list[dict[str, Any]]) -> None:
        self._adapter = adapter
        # The mode `python` skips the serializers that are only for JSON, and `json` hides a NaN in an untyped value.
        is_typed = all(each.get("type") != "any" for each in schemas)
        self._modes = ["json"] if is_typed and any(map(_is_own_json_serializer, schemas)) else ["python", "json"]
        self._may_write_again = is_typed and all(each.get("type") != "generator" for each in schemas)

    def find(self, value: Any, *, is_lazy: bool) -> list[str]:
        """Return the paths of those that remain after the type's exclusions and serializers."""
        for mode in self._modes:
            # The mode `python` fails for a set of models, and may fail in a serializer that is written for JSON.
            with contextlib.suppress(TypeError, ValueError):
                source = iter(value) if is_lazy else value
                dumped = self._adapter.dump_python(source, mode=mode, round_trip=True, warnings=False)
                if self._may_write_again and _is_surely_finite(dumped):
                    return []
                return list(_paths(list(dumped) if is_lazy else dumped, "the value"))
        return []

    def check_kept(self, sent: list[str], copy: Any, *, is_lazy: bool) -> None:
        """Raise `MeaningChanged` if the copy has fewer than `find` has returned for the value that is sent."""
        if sent and len(arrived := self.find(copy, is_lazy=is_lazy)) < len(sent):
            path = min(set(sent).difference(arrived) or sent)
            raise MeaningChanged(f"{path} is not a finite number, and would arrive as null")


def _is_surely_finite(data: Any) -> bool:
    """Searching the JSON is far quicker than `_paths`."""
    try:
        text = pydantic_core.to_json(data, inf_nan_mode="constants")
    except ValueError:
        return False
    return b"NaN" not in text and b"Infinity" not in text


def _is_own_json_serializer(schema: dict[str, Any]) -> bool:
    module = getattr(schema.get("function"), "__module__", None) or "pydantic"
    return schema.get("when_used") in ("json", "json-unless-none") and not module.startswith("pydantic")


def _paths(data: Any, path: str) -> Iterator[str]:
    if isinstance(data, Mapping):
        for key, each in data.items():
            yield from _paths(each, f"{path}.{key}".removeprefix("the value."))
    elif isinstance(data, (list, tuple, deque, Set)):
        for index, each in enumerate(data):
            yield from _paths(each, f"{path}[{index}]")
    elif (isinstance(data, float) and not math.isfinite(data)) or (isinstance(data, str) and data in _AS_TEXT):
        yield path
