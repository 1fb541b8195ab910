"""Reads and writes the list that says which strings of a task's JSON are bytes.

docs/reference/task-format.md specifies it.
"""

import base64
import contextlib
from collections.abc import Callable, Iterator
from typing import Any, ClassVar

TYPES = "$disque.types"
#: Holds data that is no object, so that the list can stand beside it.
_VALUE = "$disque.value"


class BytesText(str):
    """A string of parsed JSON that stands for bytes."""

    encoding: ClassVar[str] = "utf8"

    def to_bytes(self) -> bytes:
        return self.encode()


class _Base64Text(BytesText):
    encoding = "base64"

    def to_bytes(self) -> bytes:
        return base64.b64decode(self, validate=True)


def bytes_as_json(value: bytes | bytearray) -> Any:
    """Base64 would be shorter than numbers, but a worker of 0.13.0 could take it for the bytes of that text."""
    try:
        return BytesText(value.decode())
    except UnicodeDecodeError:
        return {"type": "Buffer", "data": list(value)}


def bytes_of_numbers(data: Any) -> bytes | None:
    """Return the bytes of an array of numbers, or of the JSON of a `Buffer`."""
    if isinstance(data, dict) and data.keys() == {"type", "data"} and data["type"] == "Buffer":
        data = data["data"]
    if isinstance(data, list) and set(map(type, data)) <= {int}:
        with contextlib.suppress(ValueError):
            return bytes(data)
    return None


def map_json(data: Any, replace: Callable[[Any], Any]) -> Any:
    """Return a copy with what the function makes of each part. Where it returns `None`, it gets that part's parts."""
    if (replaced := replace(data)) is not None:
        return replaced
    if isinstance(data, dict):
        return {key: map_json(each, replace) for key, each in data.items()}
    return [map_json(each, replace) for each in data] if isinstance(data, (list, tuple)) else data


def encode_bytes(value: Any) -> Any:
    """Return the JSON of a value that has no annotation, and is JSON except for its bytes."""
    return with_types(
        map_json(value, lambda each: bytes_as_json(each) if isinstance(each, (bytes, bytearray)) else None)
    )


def decode_bytes(data: Any) -> Any:
    """Return parsed JSON with bytes wherever it shows that the sender had some. An array of numbers does not."""

    def restore(part: Any) -> bytes | None:
        if isinstance(part, BytesText):
            return part.to_bytes()
        return bytes_of_numbers(part) if isinstance(part, dict) else None

    return map_json(data, restore)


def texts_in(data: Any, pointer: str = "") -> Iterator[tuple[str, BytesText]]:
    """Yield each `BytesText` with its JSON Pointer."""
    if isinstance(data, BytesText):
        yield pointer, data
    elif isinstance(data, (dict, list)):
        for key, each in data.items() if isinstance(data, dict) else enumerate(data):
            if isinstance(each, (BytesText, dict, list)):
                yield from texts_in(each, f"{pointer}/{str(key).replace('~', '~0').replace('/', '~1')}")


def with_types(data: Any) -> Any:
    """Return the data with the list of its `BytesText`s, if it has any."""
    holder = data if isinstance(data, dict) else {_VALUE: data}
    types = {pointer: text.encoding for pointer, text in texts_in(holder)}
    return holder | {TYPES: types} if types else data


def without_types(data: Any) -> Any:
    """Remove the lists from parsed JSON, and make each string that they name a `BytesText`."""
    if isinstance(data, list):
        return [without_types(each) for each in data]
    if not (isinstance(data, dict) and isinstance(data.get(TYPES), dict)):
        return data
    for pointer, encoding in data.pop(TYPES).items():
        for kind in (BytesText, _Base64Text):
            if encoding == kind.encoding:
                _mark(data, pointer, kind)
    return data[_VALUE] if data.keys() == {_VALUE} else data


def _mark(data: Any, pointer: str, kind: type[BytesText]) -> None:
    with contextlib.suppress(LookupError, TypeError, ValueError):  # The pointer leads nowhere.
        for token in pointer.split("/")[1:]:
            holder = data
            key = int(token) if isinstance(holder, list) else token.replace("~1", "/").replace("~0", "~")
            data = holder[key]
        if isinstance(data, str):
            holder[key] = kind(data)
