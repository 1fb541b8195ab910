"""Adds a task's job with a generated key, so that it can be sent again if its reply is lost."""

import base64
import math
import os
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol

from .._connection import _deadline, _reach
from .._connection._pool import Pool
from .._connection._protocol import SENDINGS, Call, ConnectionFailed, Request, Word, to_text
from .._nodes import Address
from ..errors import DisqueError, NotEnoughCopies, ReplyLost, is_unavailable
from ._options import duration, milliseconds, seconds

#: The server looks a key with this prefix up only if the command has WITHSTATE. A first sending needs no lookup.
PREFIX = "disque-resend:"
#: Seconds for which the key outlasts a job that ends early.
WINDOW = 60
#: No resend begins in the last so many seconds of the window, since the key may be free when it arrives.
MARGIN = 5


class StoredKey(str):
    """A generated key that outlives its process, so that any sending may be a resend."""


class Sender(Protocol):
    pool: Pool

    def send(
        self, words: Sequence[Word], *, patience: float = 0.0, repeatable: bool = False, node: Address | None = None
    ) -> Call[Request]: ...


def label_of(key: str) -> str:
    """The label in a generated key. A key that was not generated is returned whole."""
    return key.removeprefix(PREFIX).partition(":")[2] if key.startswith(PREFIX) else key


def is_unchecked(options: Mapping[str, Any]) -> bool:
    """Whether a job is prepared, and no status check can commit it."""
    return options.get("prepared") is not None and (options.get("attributes") or {}).get("disque-checks") == "none"


def window_for(options: Mapping[str, Any]) -> float | None:
    """The window of a generated key. `None` unless one finds the job of a lost command, and changes nothing else.

    A prepared job takes its key only at the commit. The only replica of an at-most-once job may be on the lost node.
    An outcome lasts as long as its window, so that must not be longer than the job's `keep`.
    """
    if any(options.get(name) is not None for name in ("key", "window", "prepared")) or options.get("replace"):
        return None
    keep, lease = seconds(options.get("keep") or math.inf), options.get("retry")
    return min(WINDOW, keep) if (lease is None or lease) and keep > MARGIN else None


def add(
    core: Sender, queue: str, body: str | bytes, timeout: float, window: float, label: str, options: Sequence[Word]
) -> Call[str]:
    """Return the job's ID. `label` becomes part of its key."""
    key, is_resend, began = _new_key(label), False, time.monotonic()
    lost: ConnectionFailed | None = None
    refusal: DisqueError | None = None
    for _ in range(SENDINGS):
        words: list[Word] = ["ADDJOB", queue, body, milliseconds(timeout), "DEDUP", key, "WINDOW", duration(window)]
        words += ["WITHSTATE", *options] if is_resend else options
        sent_at = time.monotonic()
        request = yield from core.send(words, patience=timeout, repeatable=True)
        try:
            return to_text(request.result()[0] if is_resend else request.result())
        except ConnectionFailed as error:
            lost, is_resend = error, True
        except DisqueError as error:
            refusal = error
            if isinstance(error, NotEnoughCopies) and _reach.was_admitted(error):
                # NOREPL means that the job was not added, but a server keeps one that has a key.
                # Only that node knows the job, and another call may have moved the client away from it.
                yield from core.send(["CANCEL", "KEY", queue, key], repeatable=True, node=request.address)
                key, is_resend = _new_key(label), False  # The old key now names the cancelled job.
            if not (yield from _has_other_node(core.pool, error, sent_at)) or (lost and not is_resend):
                break
        if lost and time.monotonic() - began > window - MARGIN:
            break
        timeout = time_left(timeout)
    if lost or refusal is None:
        raise ReplyLost(f"no reply to ADDJOB: {lost}; the job may have been added or not") from refusal
    raise refusal


def add_prepared(core: Sender, queue: str, body: str | bytes, timeout: float, options: Sequence[Word]) -> Call[str]:
    """Add a prepared job without status checks. That of a lost reply is never committed, so this needs no key."""
    for sending in range(1, SENDINGS + 1):
        words: list[Word] = ["ADDJOB", queue, body, milliseconds(timeout), *options]
        sent_at = time.monotonic()
        request = yield from core.send(words, patience=timeout, repeatable=True)
        try:
            return to_text(request.result())
        except ConnectionFailed as error:
            if sending == SENDINGS:
                raise ReplyLost(f"no reply to ADDJOB: {error}; the job will not run") from None
        except DisqueError as error:
            if not (yield from _has_other_node(core.pool, error, sent_at)) or sending == SENDINGS:
                raise
        timeout = time_left(timeout)
    raise AssertionError("the last sending returns")


def add_stored(
    command: Callable[..., Call[Any]], queue: str, body: str | bytes, timeout: float, options: Sequence[Word]
) -> Call[str]:
    """Add a job with a `StoredKey`. It is not cancelled after NOREPL, or its next sending would find it ended."""
    words = ["ADDJOB", queue, body, milliseconds(timeout), "WITHSTATE", *options]
    return to_text((yield from command(words, patience=timeout, repeatable=True))[0])


def _new_key(label: str) -> str:
    return PREFIX + base64.urlsafe_b64encode(os.urandom(12)).decode() + (f":{label}" if label else "")


def time_left(timeout: float) -> float:
    """The replication timeout of a resend, with which the server's refusal still arrives before the call ends."""
    deadline = _deadline.current.get()
    left = max(deadline.remaining(), _deadline.LEAST_SILENCE) - _deadline.SLACK if deadline else timeout
    return min(timeout, left)


def _has_other_node(pool: Pool, error: DisqueError, sent_at: float) -> Call[bool]:
    """Whether the next sending goes to a node that may accept what this one has refused."""
    if isinstance(error, NotEnoughCopies):
        return (yield from _reach.has_moved_since(pool, sent_at))
    return is_unavailable(error)
