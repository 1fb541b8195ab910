"""What a handler returns, as the result of its job."""

import dataclasses
import json
from typing import Any, Unpack

from . import _markers
from ._client import _tracing
from ._client._options import AddOptions, Duration, add_timeout, check_options

#: The server's limit for ACKJOB's RESULT.
LONGEST_RESULT = 64 * 1024
_ENCODER = json.JSONEncoder(allow_nan=False, separators=(",", ":"))


class Then:
    """Returned by a handler: acknowledge the job and add this successor, in one atomic step.

    It takes the options of `Disque.add`. `result` is the result of the job that ends.
    """

    #: The task, if `Task.successor` has made this.
    _task: Any = None

    def __init__(
        self,
        queue: str,
        body: str | bytes,
        *,
        result: object = None,
        timeout: Duration | None = None,
        **options: Unpack[AddOptions],
    ) -> None:
        if not isinstance(queue, str) or not isinstance(body, (str, bytes)):
            raise TypeError("a successor needs the name of a queue, and text or bytes as its body")
        if options.get("max_wait") is not None:
            raise ValueError("a successor cannot have the option max_wait: set it to None, or enqueue the job instead")
        check_options(timeout=timeout, **options)  # A mistake is raised in the handler, where it has a stack trace.
        self.queue = queue
        self.body = body
        self.result = result
        self.timeout = add_timeout(timeout)
        self.options = options
        self._trace = _tracing.tracer.current()


def encode(result: object) -> bytes | None:
    """Raise `TypeError` or `ValueError` for a value that is not text, bytes or JSON."""
    if result is None:
        return None
    if isinstance(result, (str, bytes, bytearray, memoryview)):
        return result.encode() if isinstance(result, str) else bytes(result)
    return json.dumps(result, default=_fields, allow_nan=False, separators=(",", ":")).encode()


def check_length(result: str | bytes) -> None:
    if len(result) > LONGEST_RESULT:
        raise ValueError(f"it has {len(result)} bytes, and the limit is {LONGEST_RESULT}")


def _fields(value: object) -> dict[str, Any]:
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    raise TypeError(f"a value of type {type(value).__name__} is not JSON")


def arguments_json(arguments: dict[str, Any]) -> str:
    """Like `exact_json`, for arguments of which some may be `Verbatim`."""
    if _markers.Verbatim not in map(type, arguments.values()):
        return exact_json(arguments)
    return "{" + ",".join(f"{exact_json(name)}:{exact_json(each)}" for name, each in arguments.items()) + "}"


def exact_json(value: object) -> str:
    """JSON that reads back as `value`, except that tuples become lists."""
    if isinstance(value, _markers.Verbatim):
        return value.text
    text = _ENCODER.encode(value)
    _markers.has_unset_key(value)  # It refuses the keys that the encoder has turned into text.
    return text
