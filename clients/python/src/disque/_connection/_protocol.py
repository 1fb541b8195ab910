"""Requests and replies, without I/O."""

import functools
import time
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass
from typing import Any

import hiredis
import redis

from .._nodes import Address
from ..errors import AccessDenied, Loading, refusal
from ._deadline import LEAST_SILENCE, Deadline

Word = str | bytes | int | float
#: An operation that yields the name of a method of the client's `Wire` with its arguments, and is sent the outcome.
type Call[T] = Generator[tuple[Any, ...], Any, T]

#: How often a command is sent at most when nodes turn out to be leaving, loading or gone.
SENDINGS = 3
#: What redis-py raises for an error reply. The connection stays usable.
ERROR_REPLIES = (redis.ResponseError, redis.BusyLoadingError, redis.AuthenticationError)
#: The codes of the server's errors. redis-py strips ERR, so any other first word belongs to the message.
CODES = frozenset({
    "ACKED", "BADID", "CANCELLED", "DENIED", "EXECABORT", "FULL", "GONE", "IDONTKNOW", "IOERR", "LEAVING", "LIMITED",
    "LOADING", "MAXLEN", "MISCONF", "NOAUTH", "NOJOB", "NOPERM", "NOPROTO", "NOREPL", "OOM", "PARTIAL", "PAUSED",
    "STALE", "TOOLATE", "WRONGPASS",
})  # fmt: skip
_PLAIN_TYPES = frozenset({str, bytes})


class ConnectionFailed(Exception):
    """No connection could be made, or it ended, or no reply came in time."""


class Request:
    """One command. It is encoded at once, so that a bad argument cannot fail the pipeline that it would share."""

    __slots__ = (
        "address", "blocks", "deadline", "error", "is_finished", "is_repeatable", "limit", "payload", "reply", "words"
    )  # fmt: skip

    def __init__(
        self,
        words: Sequence[Word],
        limit: float,
        deadline: Deadline | None = None,
        *,
        is_repeatable: bool = False,
        blocks: float = 0.0,
    ) -> None:
        self.words = words
        self.payload = encode(words)
        #: Seconds to wait for the reply.
        self.limit = limit
        #: That of the call to which it belongs.
        self.deadline = deadline
        self.is_repeatable = is_repeatable
        #: Seconds for which a healthy node may withhold the reply.
        self.blocks = blocks
        #: Where it was sent.
        self.address: Address | None = None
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


#: Sends requests in one pipeline, and finishes each.
Exchange = Callable[[Sequence[Request]], Call[None]]


@dataclass(slots=True)
class Watch:
    """What ends the wait for the replies of a call with a deadline, besides the limit of each request."""

    #: On the monotonic clock. After the first reply, each further one has `LEAST_SILENCE` seconds at least.
    until: float
    #: Asks the node, on another connection, whether it still answers. `None` if the requests must stay with it anyway.
    is_alive: Callable[[], Call[bool]] | None = None

    def limit(self, request: Request, *, is_first: bool) -> float:
        least = 0.0 if is_first else LEAST_SILENCE + request.blocks
        return min(request.limit, max(least, self.until - time.monotonic()))


def encode(words: Sequence[Word]) -> bytes:
    # As in redis-py, the name may include a subcommand.
    if isinstance(name := words[0], (str, bytes)) and not name.isalpha():
        words = [*name.split(), *words[1:]]
    plain: Any = tuple([word if type(word) in _PLAIN_TYPES else plain_word(word) for word in words])
    payload: bytes = hiredis.pack_command(plain)
    return payload


def plain_word(word: object) -> Word:
    """Convert a word to text or bytes. hiredis crashes if it fails to format a number, as on a signal."""
    if isinstance(word, str):
        return word
    if isinstance(word, (int, float)) and not isinstance(word, bool):
        return repr(float(word) if isinstance(word, float) else int(word))
    if isinstance(word, (bytes, bytearray, memoryview)):
        return bytes(word)
    raise redis.DataError(f"cannot send a value of type {type(word).__name__}: use bytes, text or a number")


def translate(error: redis.RedisError) -> Exception:
    """Our exception for one of `ERROR_REPLIES`."""
    text = str(error)
    if isinstance(error, redis.BusyLoadingError):
        return Loading(text)
    if isinstance(error, redis.AuthenticationError):
        return AccessDenied(describe_denial(error))
    # redis-py strips the codes that it knows.
    stripped: dict[type, str] = {redis.OutOfMemoryError: "OOM", redis.exceptions.NoPermissionError: "NOPERM"}
    code = stripped.get(type(error)) or text.partition(" ")[0]
    return refusal(code if code in CODES and not text.startswith("MAXLEN must") else "ERR", text)


def describe_denial(error: redis.RedisError) -> str:
    """The server's refusal of a login, with its remedy. redis-py strips the code NOAUTH."""
    if str(error).startswith("Authentication required"):
        return f"{error} Put the login into the URL, as in disque://user:password@host"
    return f"{error}; is the password right?"


def to_text(value: object) -> str:
    return value.decode(errors="surrogateescape") if isinstance(value, bytes) else str(value)


def to_fields(reply: Sequence[Any] | None) -> dict[str, Any]:
    """A reply of alternating names and values. The values stay as they are."""
    return dict(zip(map(_field_name, reply[::2]), reply[1::2], strict=True)) if reply else {}


_field_name = functools.lru_cache(256)(to_text)
