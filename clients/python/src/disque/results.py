"""Results of Celery: `result_backend = "disque://queue-1:7711,queue-2:7711"`.

A result is a job that no worker takes, in a queue of its own, with the key that Celery gives it. So all nodes find it, a later state
takes the place of the one before, and it goes when its time is over (`result_expires`).
"""

from __future__ import annotations

import itertools
import math
import time
from collections import deque
from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from celery import states
from celery.app.defaults import DEFAULTS
from celery.backends.base import KeyValueStoreBackend
from celery.exceptions import TimeoutError
from celery.result import GroupResult
from kombu.utils.functional import retry_over_time

from ._celery import _settings as _celery_settings
from ._connection import _deadline, _urls
from ._celery._chords import Chord
from ._celery._cluster import log, open_client, replication_timeout
from ._client._options import duration, milliseconds
from ._connection._protocol import Word, to_fields
from .errors import Leaving, Loading, NotEnoughCopies, OutOfMemory, ReplyLost, Unreachable

QUEUE = "celery.results"
#: First and longest pause between two looks at a result that somebody waits for.
SHORTEST_PAUSE = 0.01
LONGEST_PAUSE = 0.5
MISSES_PER_POLL = 200
FOREVER = 10 * 365 * 86_400
#: How long a chord may take at least, unless `result_chord_expires` is set.
CHORD_TTL = 30 * 86_400
OUTAGES = (Unreachable, ReplyLost, Leaving, Loading, NotEnoughCopies)

_has_deadlines: ContextVar[bool] = ContextVar("has_deadlines", default=True)


@contextmanager
def _without_deadlines() -> Iterator[None]:
    """Lets commands wait for silent nodes. With a deadline they fail at once in an outage, and use up their retries."""
    previous = _has_deadlines.set(False)
    try:
        yield
    finally:
        _has_deadlines.reset(previous)


class Backend(KeyValueStoreBackend):  # type: ignore[misc]
    """Keeps results in the servers."""

    supports_autoexpire = True
    supports_native_join = True
    supports_result_compression = True
    supports_failure_expires = True
    persistent = True

    def __init__(self, app: Any, url: str | None = None, expires: Any = None, redacted_url: str | None = None, **options: Any) -> None:
        if redacted_url is not None:
            url = _celery_settings.restore_backend_url(app.conf, redacted_url)
        super().__init__(app, url=url, **options)
        self.expires = self.prepare_expires(expires, type=int)
        self._failure_expires = self.prepare_expires(app.conf.get("result_failure_expires"), type=int)
        if app.conf.get("result_failure_expires") is None:
            self._failure_expires = self.expires
        transport_options = app.conf.get("result_backend_transport_options") or {}
        self._own_retry_policy = transport_options.get("retry_policy") or {}
        self.retry_policy = {**self.retry_policy, **self._own_retry_policy}
        self._polls_chords = bool(transport_options.get("chord_polling"))
        _celery_settings.refuse_tls_in(transport_options, "redis_backend_use_ssl")
        seeds = _celery_settings.seeds(url or "localhost:7711", app.conf.get("redis_backend_use_ssl"))
        timeout = app.conf.get("redis_socket_timeout")
        # Celery's own default of two minutes would delay failover. A 120 that the user has set is another object.
        timeout = None if timeout is DEFAULTS["redis_socket_timeout"] else timeout
        self.disque = open_client(seeds, timeout, app.conf.get("redis_socket_connect_timeout"))
        _celery_settings.normalize_backend_url(app.conf, url or "")

    def __reduce__(self, args: tuple[Any, ...] = (), kwargs: dict[str, Any] | None = None) -> Any:
        """The password stays out of the pickle, and comes from the settings of the process that loads it."""
        known = {"expires": self.expires, "redacted_url": _urls.redact(self.url or "localhost:7711", None)}
        return super().__reduce__(args, {**(kwargs or {}), **known})

    def as_uri(self, include_password: bool = False) -> str:
        return self.url if include_password else _urls.redact(self.url or "localhost:7711")

    def exception_safe_to_retry(self, exc: BaseException) -> bool:
        return isinstance(exc, (*OUTAGES, OutOfMemory))

    def _command(self, *words: Word) -> Any:
        patience = replication_timeout(self.disque) if words[0] == "ADDJOB" else 0
        with _deadline.within(self._command_timeout() if _has_deadlines.get() else 0):
            return self.disque._run(self.disque._core.command(words, patience=patience, repeatable=True))

    def _command_timeout(self) -> float:
        """Seconds that a command may take, including its failover. A publish has as many."""
        return replication_timeout(self.disque) + self.disque._core.pool.reply_timeout

    def _ensure(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """Retries during an outage, so that the result of a task that has run is not lost."""
        return retry_over_time(function, OUTAGES, arguments, **self.retry_policy)

    def get(self, key: str | bytes) -> bytes | None:
        return to_fields(self._command("SHOW", "KEY", QUEUE, key)).get("body")

    def mget(self, keys: list[str | bytes]) -> list[bytes | None]:
        return [self.get(key) for key in keys]

    def set(self, key: str | bytes, value: str | bytes) -> None:
        self._add(key, value, self.expires, "REPLACE")

    def _set_with_state(self, key: str | bytes, value: str | bytes, state: str) -> None:
        self._add(key, value, self._failure_expires if state == states.FAILURE else self.expires, "REPLACE")

    def _add(self, key: str | bytes, value: str | bytes, ttl: float | None, option: str) -> Any:
        timeout = milliseconds(replication_timeout(self.disque))
        return self._command("ADDJOB", QUEUE, value, timeout, "DEDUP", key, option, "TTL", duration(ttl or FOREVER))

    @_without_deadlines()
    def _store_result(self, *arguments: Any, **options: Any) -> Any:
        store = super()._store_result
        # With `result_backend_always_retry`, Celery has its own loop and limits.
        return store(*arguments, **options) if self.always_retry else self._ensure(lambda: store(*arguments, **options))

    def delete(self, key: str | bytes) -> None:
        self._command("CANCEL", "KEY", QUEUE, key)

    # --- waiting ----------------------------------------------------------------------------------------------------

    def wait_for_pending(self, result: Any, callback: Any = None, propagate: bool = True, **options: Any) -> Any:
        result._maybe_set_cache(self.wait_for(result.id, **options))
        return result.maybe_throw(propagate=propagate, callback=callback)

    def wait_for(
        self,
        task_id: str,
        timeout: float | None = None,
        interval: float = LONGEST_PAUSE,
        no_ack: bool = True,
        on_interval: Any = None,
        on_message: Any = None,
    ) -> Any:
        self._ensure_not_eager()
        _, meta = next(self.get_many([task_id], timeout, interval, no_ack, on_message, on_interval))
        if on_interval and meta["status"] in states.PROPAGATE_STATES:
            on_interval()  # It raises the error of a parent task, which came first and is the cause.
        return meta

    def iter_native(self, result: Any, **options: Any) -> Iterator[tuple[str, Any]]:
        members = {member.id: member for member in result.results}
        for task_id, meta in super().iter_native(result, **options):
            if isinstance(meta, dict):
                members[task_id]._maybe_set_cache(meta)
            yield task_id, meta

    def get_many(
        self,
        task_ids: Iterable[str],
        timeout: float | None = None,
        interval: float | None = LONGEST_PAUSE,
        no_ack: bool = True,
        on_message: Any = None,
        on_interval: Any = None,
        max_iterations: int | None = None,
        READY_STATES: Container[str] = states.READY_STATES,
    ) -> Iterator[tuple[str, Any]]:
        """Polls, often at first, since most tasks are short. `on_message` gets each state that a poll finds."""
        pending, reported = deque(task_ids), {}
        until = time.monotonic() + (math.inf if timeout is None else timeout)
        pause = SHORTEST_PAUSE
        for iteration in itertools.count(1):
            # The pending tasks of a large group take turns.
            misses = len(pending) if max_iterations else min(len(pending), MISSES_PER_POLL)
            for _ in range(len(pending)):
                task_id = pending.popleft()
                meta = self._poll(task_id, until)
                if on_message and meta["status"] != states.PENDING and reported.get(task_id) != repr(meta):
                    reported[task_id] = repr(meta)
                    on_message(meta)
                if meta["status"] in READY_STATES:
                    yield task_id, meta
                    continue
                pending.append(task_id)
                if (misses := misses - 1) == 0:
                    break
            if not pending or iteration == max_iterations:
                return
            if on_interval:
                on_interval()
            if (left := until - time.monotonic()) <= 0:
                raise TimeoutError("The operation timed out.")
            time.sleep(min(pause, left))
            pause = min(pause * 1.5, interval or LONGEST_PAUSE)

    def _poll(self, task_id: str, until: float) -> Any:
        def on_error(error: Exception, intervals: Iterator[float], _retries: int) -> float:
            if (left := until - time.monotonic()) <= 0:
                raise error
            log.warning("still waiting for the result of %s: %s", task_id, error)
            return min(next(intervals), left)

        if until == math.inf:
            policy, limit = self.retry_policy, _without_deadlines()
        else:
            # Attempts fail at once during an outage, so the timeout limits them rather than Celery's default count.
            policy = {**self.retry_policy, "max_retries": None, **self._own_retry_policy}
            limit = _deadline.within(max(0, until - time.monotonic()) + self._command_timeout())
        with limit:
            return retry_over_time(self.get_task_meta, OUTAGES, (task_id,), errback=on_error, **policy)

    # --- chords -----------------------------------------------------------------------------------------------------

    def _chord(self, group_id: str) -> Chord:
        ttl = self.app.conf.get("result_chord_expires")
        ttl = max(self.expires or FOREVER, CHORD_TTL) if ttl is None else self.prepare_expires(ttl, type=int) or FOREVER
        return Chord(self, _ChordStore(self), group_id, ttl)

    def apply_chord(self, header_result_args: Any, body: Any, **options: Any) -> None:
        if self._polls_chords:
            return super().apply_chord(header_result_args, body, **options)
        # Looking into a generator would consume it before its tasks are sent.
        results = header_result_args[1]
        if type(results) in (list, tuple) and any(isinstance(result, GroupResult) for result in results):
            self._ensure(self.app.GroupResult(*header_result_args).save, self)

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        if not self._polls_chords:
            self._chord(group_id).set_size(chord_size)

    def add_to_chord(self, group_id: str, result: Any) -> None:
        if self._polls_chords:
            return super().add_to_chord(group_id, result)
        self._chord(group_id).add(result.id)

    @_without_deadlines()
    def on_chord_part_return(self, request: Any, state: str, result: Any, **_: Any) -> None:
        if request.group and request.id and not self._polls_chords:
            self._chord(request.group).on_part_return(request, state, result)


class _ChordStore:
    """A failed command would leave a chord unfinished, so each is retried."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend

    def get(self, key: bytes) -> bytes | None:
        return self._backend._ensure(self._backend.get, key)

    def put(self, key: bytes, value: str | bytes, ttl: float) -> None:
        self._backend._ensure(self._backend._add, key, value, ttl, "REPLACE")

    def put_if_absent(self, key: bytes, value: str | bytes, ttl: float) -> bool:
        return self._backend._ensure(self._backend._add, key, value, ttl, "WITHSTATE")[1] == b"new"

    def delete(self, key: bytes) -> None:
        self._backend._ensure(self._backend.delete, key)

    def delete_if_equal(self, key: bytes, value: bytes) -> None:
        """Cancels by ID, which cannot hit a job that has taken the key meanwhile."""
        ensure, command = self._backend._ensure, self._backend._command
        if (job := to_fields(ensure(command, "SHOW", "KEY", QUEUE, key))).get("body") == value:
            ensure(command, "CANCEL", job["id"])


class TlsBackend(Backend):
    """The backend named `disques`. For `disques+redis://`, Celery passes only the part after the plus."""

    def __init__(self, app: Any, url: str | None = None, **options: Any) -> None:
        url = url or "disques://localhost"
        super().__init__(app, url if url.startswith("disques://") else f"disques+{url}", **options)
