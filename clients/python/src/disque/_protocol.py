"""Requests and replies, without I/O."""

from __future__ import annotations

from collections.abc import Generator, Sequence
from typing import Any, TypeVar

import redis

from .errors import AccessDenied, Loading, refusal

Word = str | bytes | int | float
T = TypeVar("T")
#: An operation that yields the name of a method of the client's `Wire` with its arguments, and is sent the outcome.
Call = Generator[tuple[Any, ...], Any, T]

#: What redis-py raises for an error reply. The connection stays usable.
ERROR_REPLIES = (redis.ResponseError, redis.BusyLoadingError, redis.AuthenticationError)


class ConnectionFailed(Exception):
    """No connection could be made, or it ended, or no reply came in time."""


class Request:
    """One command. It is encoded at once, so that a bad argument cannot fail the pipeline that it would share."""

    __slots__ = ("error", "is_finished", "limit", "payload", "reply", "words")

    def __init__(self, words: Sequence[Word], limit: float) -> None:
        self.words = words
        self.payload = encode(words)
        #: Seconds to wait for the reply.
        self.limit = limit
        self.reply: Any = None
        self.error: BaseException | None = None
        self.is_finished = False

    def finish(self, reply: Any = None, error: BaseException | None = None) -> None:
        """Only the first outcome counts."""
        if not self.is_finished:
            self.reply, self.error, self.is_finished = reply, error, True

    def result(self) -> Any:
        if self.error:
            raise self.error
        return self.reply


def encode(words: Sequence[Word]) -> bytes:
    # As in redis-py, the name may include a subcommand.
    name = words[0]
    all_words: list[object] = [*(name.split() if isinstance(name, (str, bytes)) else [name]), *words[1:]]
    parts = [b"*%d\r\n" % len(all_words)]
    for word in all_words:
        if isinstance(word, str):
            data = word.encode()
        elif isinstance(word, (bytes, bytearray, memoryview)):
            data = bytes(word)
        elif isinstance(word, (int, float)) and not isinstance(word, bool):
            data = repr(word if isinstance(word, float) else int(word)).encode()
        else:
            raise redis.DataError(f"cannot send a value of type {type(word).__name__}: use bytes, text or a number")
        parts += (b"$%d\r\n" % len(data), data, b"\r\n")
    return b"".join(parts)


def translate(error: redis.RedisError) -> Exception:
    """Our exception for one of `ERROR_REPLIES`."""
    text = str(error)
    if isinstance(error, redis.BusyLoadingError):
        return Loading(text)
    if isinstance(error, redis.AuthenticationError):
        return AccessDenied(text)
    # redis-py strips the codes that it knows.
    stripped: dict[type, str] = {redis.OutOfMemoryError: "OOM", redis.exceptions.NoPermissionError: "NOPERM"}
    code = stripped.get(type(error)) or text.partition(" ")[0]
    return refusal(code if code.isupper() and code.isalpha() else "ERR", text)


def to_text(value: object) -> str:
    return value.decode(errors="surrogateescape") if isinstance(value, bytes) else str(value)


def to_fields(reply: Sequence[Any] | None) -> dict[str, Any]:
    """A reply of alternating names and values. The values stay as they are."""
    return {to_text(name): value for name, value in zip(reply[::2], reply[1::2], strict=True)} if reply else {}
