"""The option `rerun`: adds a job with a key so that a run follows, even if the key's job is running.

The job is offered under one key after another, until the server says that it is new. All these jobs are in one group,
so they run one at a time. A reply of `known` never suffices, because a node that is cut off answers from old replicas.
"""

import itertools
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from .._connection._protocol import Call, Word, to_fields, to_text
from ..errors import DisqueError, Refused, ReplyLost
from ._after import CallbackBody
from ._options import AddOptions, milliseconds, seconds
from ._resending import time_left

#: A call tries so many keys. It needs more than three only if many jobs of its group may run at once.
MAX_KEYS = 100
#: The server's limit of 1 KiB, less the longest prefix.
LONGEST_KEY = 1024 - len(f"disque-rerun:{MAX_KEYS - 1}:")


def check(options: Mapping[str, Any], *, is_callback: bool) -> None:
    if options.get("key") is None:
        raise ValueError("rerun needs a key")
    if len(_encode(options["key"])) > LONGEST_KEY:
        raise ValueError(f"with rerun, a key may have at most {LONGEST_KEY} bytes")
    conflicts = [name for name in ("window", "prepared") if options.get(name) is not None]
    conflicts += [name for name in ("after", "barrier", "asynchronous") if options.get(name)]
    conflicts += ["after"] if is_callback else []
    conflicts += ["a lease of 0"] if options.get("retry") is not None and not seconds(options["retry"]) else []
    if conflicts:
        raise ValueError(f"rerun cannot be combined with {conflicts[0]}")


def group_of(options: Mapping[str, Any]) -> str:
    group: str = options["key"] if options.get("group") is None else options["group"]
    return group


def keys(options: Mapping[str, Any], *, is_second_taken: bool = False) -> Iterator[tuple[bytes, bool]]:
    """Yield each key to try, and whether it replaces a waiting job. The first job keeps its place in a backlog."""
    first_two = (1, 0) if is_second_taken else (0, 1)
    for number in itertools.chain(first_two, range(2, MAX_KEYS)):
        yield _numbered(options["key"], number), bool(number or options.get("replace"))


def second_key(options: Mapping[str, Any]) -> bytes | None:
    """The key to look up before a job with `replace` is added.

    A job that was added during a run waits under that key, also once the first is free again.
    """
    return _numbered(options["key"], 1) if options.get("rerun") and options.get("replace") else None


def shared_options(body: str | bytes, options: AddOptions) -> AddOptions:
    """Check the options, and return those that all commands of the call have."""
    check(options, is_callback=isinstance(body, CallbackBody))
    return {**options, "rerun": False, "key": None, "replace": False, "group": group_of(options)}


def add(
    command: Callable[..., Call[Any]],
    queue: str,
    body: str | bytes,
    timeout: float,
    options: AddOptions,
    shared: list[Word],
) -> Call[str]:
    """`shared` are the words of `shared_options`. A resend that finds its own job goes on to the next key."""
    is_second_taken = False
    if second := second_key(options):
        is_second_taken = yield from _is_taken(command, queue, second)
        timeout = time_left(timeout)
    for key, replaces in keys(options, is_second_taken=is_second_taken):
        words: list[Word] = ["ADDJOB", queue, body, milliseconds(timeout), "DEDUP", key, "WITHSTATE"]
        words += ["REPLACE", *shared] if replaces else shared
        id, state = yield from command(words, patience=timeout, repeatable=True)
        if state == b"new":
            return to_text(id)
        timeout = time_left(timeout)
    raise DisqueError(f"the job was not added, because {MAX_KEYS} jobs with its key are unfinished")


def _is_taken(command: Callable[..., Call[Any]], queue: str, key: bytes) -> Call[bool]:
    """Whether an unfinished job has this key, as far as the server says. A wrong answer costs one more run."""
    try:
        shown = to_fields((yield from command(["SHOW", "KEY", queue, key], repeatable=True)))
    except Refused, ReplyLost:
        return False
    return bool(shown) and shown["state"] not in (b"done", b"acked")


def _numbered(key: object, number: int) -> bytes:
    return b"disque-rerun:%d:%b" % (number, _encode(key)) if number else _encode(key)


def _encode(key: object) -> bytes:
    return key if isinstance(key, bytes) else str(key).encode()
