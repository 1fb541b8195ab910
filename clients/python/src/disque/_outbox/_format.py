"""Writes and reads the column `job` of the outbox. docs/internals/workers.md specifies this stored format."""

import json
import secrets
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, NamedTuple, cast

from .._client._options import DEFAULT_TYPES, JobOptions, milliseconds, option_words, seconds
from .._tasks import _batches, _task_options
from . import _limits

VERSION = 1
#: Seconds of its delay that a late row with `replace` keeps. Without them it would run before the next can replace it.
REPLACE_SECONDS = 1.0
#: `json.dumps` would build an encoder in each call.
_to_json = json.JSONEncoder(separators=(",", ":")).encode


class StoredJob(NamedTuple):
    token: str
    body: str
    #: The options that the application has stated, as `Disque.add` takes them.
    options: dict[str, Any]
    #: The IDs in the body of a callback.
    members: Sequence[str] | None = None

    def add_options(self, age: float = 0.0) -> dict[str, Any]:
        """Return the options with the defaults of tasks, for a row that was inserted `age` seconds ago."""
        options = cast(JobOptions, {**_task_options.DEFAULTS, **self.options})
        if options.get("replace") and (delay := options.get("delay")):
            age = min(age, seconds(delay) - REPLACE_SECONDS)
        added = _task_options.for_add(options, max(0, age))
        held = added if self.members is None else _batches.with_members(added, self.members)
        # Earlier releases wrote callbacks that AFTER does not take. Without the marker, a worker waits for the members.
        return held if _limits.are_members(held.get("after") or []) else added | dict.fromkeys(_task_options.MARKER)


class _Codec(NamedTuple):
    is_valid: Callable[[Any], bool]
    write: Callable[[Any], Any]
    read: Callable[[Any], Any] = lambda stored: stored


def _text(value: object) -> str:
    """Return what the client would send for a value. Raises `UnicodeError` unless that is UTF-8."""
    if isinstance(value, (str, bytes)):
        return (value.encode() if isinstance(value, str) else value).decode()
    if isinstance(value, (int, float)) and not isinstance(value, bool):
        return repr(value if isinstance(value, float) else int(value))
    raise TypeError(f"a {type(value).__name__} is neither text nor a number")


def _is_integer(value: object) -> bool:
    return type(value) is int and abs(value) < 2**53


def _capped(number: int) -> int:
    """The server takes 64 bits, and JSON keeps 53. No limit is so high that the difference matters."""
    return min(number, 2**53 - 1) if number < 2**63 else number


def _are_texts(values: object) -> bool:
    return isinstance(values, list) and all(isinstance(each, str) for each in values)


_TEXT = _Codec(lambda value: isinstance(value, str), _text)
_DURATION = _Codec(
    lambda ms: _is_integer(ms) and ms >= 0, lambda span: _capped(milliseconds(seconds(span))), lambda ms: ms / 1e3
)
_INTEGER = _Codec(_is_integer, lambda number: _capped(int(_text(number))))
_OPTIONS = {
    **dict.fromkeys(["delay", "retry", "ttl", "window", "keep", "max_wait"], _DURATION),
    **dict.fromkeys(["replicate", "max_len", "priority", "max_deliveries", "cost"], _INTEGER),
    **dict.fromkeys(["sync", "replace", "rerun", "if_succeeded"], _Codec(lambda value: isinstance(value, bool), bool)),
    **dict.fromkeys(["key", "group"], _TEXT),
    "backoff": _Codec(_TEXT.is_valid, lambda backoff: option_words(backoff=backoff)[1]),
    "after": _Codec(_are_texts, list),
    "at": _Codec(_is_integer, lambda at: round(at.timestamp() * 1e3), lambda ms: datetime.fromtimestamp(ms / 1e3, UTC)),
    "attributes": _Codec(
        lambda pairs: isinstance(pairs, dict) and _are_texts(list(pairs.values())),
        lambda pairs: {_text(name): _text(value) for name, value in pairs.items() if value is not None},
    ),
}


def encode(queue: str, body: str, options: Mapping[str, Any], batch: _batches.Batch | None) -> str:
    """Raises `TypeError` or `ValueError` for a job that cannot go through the outbox."""
    _check(queue, options)
    stored = {
        name: None if value is None else _write_option(name, value)
        for name, value in options.items()
        if name in _OPTIONS and not isinstance(value, DEFAULT_TYPES)
    }
    members = [member.id for member in batch.members] if batch else []
    # A sender of 0.13.0 leaves a row with this option to a newer one, so it is written only where it matters.
    stored |= {"if_succeeded": True} if batch and batch.only_if_succeeded and members else {}
    if stored or members:
        _limits.check(_batches.with_members(stored, members) if members else stored)
    job: dict[str, Any] = {"version": VERSION, "token": secrets.token_urlsafe(12), "body": body, "options": stored}
    if batch:
        job["members"] = members
    return _to_json(job)


def decode(text: str) -> StoredJob:
    """Raises `ValueError` unless it understands the version and every option."""
    try:
        job = json.loads(text)
        if job["version"] != VERSION:
            raise ValueError(f"it has version {job['version']}, and this package reads version {VERSION}")
        token, body = job["token"], job["body"]
        if not (token and _are_texts([token, body]) and _are_texts(job.get("members", []))):
            raise ValueError("its token, body or members are invalid")
        options = {name: _read_option(name, value) for name, value in job["options"].items()}
        return StoredJob(token, body, options, job.get("members"))
    except Exception as error:
        raise ValueError(f"the row is unreadable: {error}") from None


def _check(queue: str, options: Mapping[str, Any]) -> None:
    conflicts = [name for name in ("asynchronous", "barrier") if options.get(name)]
    conflicts += ["prepared"] if options.get("prepared") is not None else []
    conflicts += ["a lease of 0"] if options.get("retry") is not None and not options["retry"] else []
    if conflicts:
        raise ValueError(f"the outbox cannot be combined with {conflicts[0]}")
    if options.get("key") is None and (options.get("replace") or options.get("window") is not None):
        raise ValueError("window and replace need a key")
    if b"\0" in queue.encode():
        raise ValueError("the outbox cannot store a queue name with a NUL character")


def _write_option(name: str, value: object) -> object:
    try:
        stored = _OPTIONS[name].write(value)
    except (TypeError, ValueError) as error:
        kind = TypeError if isinstance(error, TypeError) else ValueError
        raise kind(f"the option {name} is invalid: {error}") from None
    _read_option(name, stored)
    return stored


def _read_option(name: str, stored: object) -> object:
    if name not in _OPTIONS or not (stored is None or _OPTIONS[name].is_valid(stored)):
        raise ValueError(f"the option {name} is invalid")
    return None if stored is None else _OPTIONS[name].read(stored)
