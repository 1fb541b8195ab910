"""Sends the committed rows of the outbox, and deletes them. A `Driver` performs its I/O, blocking or with asyncio."""

import secrets
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple

from sqlalchemy import Executable
from sqlalchemy.exc import DBAPIError

from .._client import _resending
from .._connection import _reach
from .._connection._protocol import Call
from .._tasks import _capture
from .._tasks._producer import deadline
from ..errors import Refused
from . import _format
from ._drivers import Driver
from ._monitor import Metrics, RateLimitedLog
from ._table import OutboxTable, age_of

BATCH_ROWS = 200
#: Seconds in which a round starts sends. With the deadline of the last one, the round ends before its lock does.
SEND_SECONDS = 4.0
#: How long a queue is skipped after a failure that concerns all its rows.
SKIP_SECONDS = 2.0
#: Seconds for which a generated key finds the job of a row that was sent but not deleted.
WINDOW = 3600


class _Row(NamedTuple):
    id: int
    queue: str
    job: _format.StoredJob
    #: On the monotonic clock.
    created: float


@dataclass
class _Round:
    """What a sender does while it has the lock."""

    #: Set once the lock is taken.
    owner: str = ""
    sends_until: float = 0.0
    sent: list[int] = field(default_factory=list)
    #: The IDs of failed rows, by the error and by whether they are postponed.
    failed: dict[tuple[str, bool], list[int]] = field(default_factory=lambda: defaultdict(list))
    failed_queues: set[str] = field(default_factory=set)


class Sender:
    def __init__(self, table: OutboxTable, driver: Driver, log: RateLimitedLog, metrics: Metrics) -> None:
        self._table, self._driver, self._log, self._metrics = table, driver, log, metrics
        self._skipped_until: dict[str, float] = {}
        self._limit = BATCH_ROWS

    def poll(self, interval: float) -> Call[None]:
        """Send rows until the driver is stopped. During a capture, they are left to the test."""
        while not self._driver.stopping.is_set():
            try:
                if not _capture.active:
                    yield from self.flush()
            except Exception as error:
                self._metrics.count_errors("database")
                self._log.warn("the table cannot be used", getattr(error, "orig", None) or repr(error))
            yield "call", partial(self._driver.sleep, interval)

    def flush(self) -> Call[None]:
        self._resume_queues()
        has_more = True
        while has_more and not self._driver.stopping.is_set():
            yield from self._metrics.check_age_if_due(self._table, self._driver)
            round = _Round()
            try:
                has_more = yield from self._send_batch(round)
            except Exception:  # A cancelled sender must not wait for the database, so it lets the lock expire.
                yield from self._unlock(round)
                raise
            yield from self._unlock(round)

    def _lock_and_read(self, round: _Round) -> Iterator[Executable]:
        """These statements share a connection, because waiting for a busy pool would use up the round's time."""
        yield self._table.probe(self._skipped_until)
        round.sends_until = time.monotonic() + SEND_SECONDS
        yield self._table.lock(owner := secrets.token_urlsafe(12))
        round.owner = owner
        yield self._table.read(self._skipped_until, self._limit)

    def _unlock(self, round: _Round) -> Call[None]:
        if not round.owner:
            return
        delete = self._table.delete(round.sent, round.owner)
        try:
            yield from self._driver.query(delete)
        except DBAPIError as error:
            if not error.connection_invalidated:
                raise
            # A job may have blocked this process until PostgreSQL ended the transaction. The rows would be sent again.
            yield from self._driver.query(delete)

    def _send_batch(self, round: _Round) -> Call[bool]:
        """Return whether more rows may be due."""
        limit = self._limit
        if not (records := (yield "call", partial(self._driver.execute_chain, self._lock_and_read(round)))):
            return False
        # Rows may be so large that reading a whole batch leaves no time to send any.
        is_late = time.monotonic() >= round.sends_until
        self._limit = 1 if is_late else min(BATCH_ROWS, 2 * limit)
        if is_late and limit == 1:
            raise TimeoutError(f"locking and reading disque_outbox took more than {SEND_SECONDS:g} s")
        sends = [self._send_in_order(rows, round) for rows in _partition(self._decode(records, round))]
        yield "call", partial(self._driver.run_concurrently, sends)
        self._skipped_until |= dict.fromkeys(round.failed_queues, time.monotonic() + SKIP_SECONDS)
        if not round.failed_queues:  # Otherwise failing queues could take turns in filling every batch.
            self._resume_queues()
        self._metrics.count_errors("send", sum(map(len, round.failed.values())))
        for (error, postpone), ids in round.failed.items():
            yield from self._driver.query(self._table.record_error(ids, error, postpone=postpone))
        return len(records) == limit or time.monotonic() >= round.sends_until

    def _resume_queues(self) -> None:
        self._skipped_until = {queue: end for queue, end in self._skipped_until.items() if time.monotonic() < end}

    def _decode(self, records: Sequence[Any], round: _Round) -> list[_Row]:
        rows = []
        for id, queue, text, created, now in records:
            try:
                rows.append(_Row(id, queue, _format.decode(text), time.monotonic() - age_of(created, now)))
            except ValueError as error:
                self._fail(id, queue, error, round, postpone=True)
        return rows

    def _send_in_order(self, rows: Sequence[_Row], round: _Round) -> Call[None]:
        for row in rows:
            if self._driver.stopping.is_set() or time.monotonic() >= round.sends_until:
                return
            try:
                options = row.job.add_options(time.monotonic() - row.created)
                if options.get("key") is None:
                    options |= {"key": _resending.StoredKey(_resending.PREFIX + row.job.token), "window": WINDOW}
                with deadline(None):
                    yield "call", partial(self._driver.client.add, row.queue, row.job.body, **options)
                round.sent.append(row.id)
            except Exception as error:
                self._fail(row.id, row.queue, error, round, postpone=(postpone := _concerns_only(row, error)))
                # A replication timeout takes a whole round, so other queues get the next one.
                if not postpone or (isinstance(error, Refused) and _reach.was_admitted(error)):
                    round.failed_queues.add(row.queue)
                    return

    def _fail(self, id: int, queue: str, error: Exception, round: _Round, *, postpone: bool) -> None:
        text = str(error) or repr(error)
        if isinstance(error, Refused) and not text.startswith(code := error.code):
            text = f"{code} {text}"
        text = text[:1000].replace("\0", " ").encode(errors="replace").decode()
        round.failed[text, postpone].append(id)
        self._log.warn(f"a job for {queue} stays unsent", f"row {id}: {text}")


def _concerns_only(row: _Row, error: Exception) -> bool:
    if not isinstance(error, Refused):
        return isinstance(error, ValueError)
    # The user may lack only the permission to read the queue of a member.
    if error.code == "NOPERM" and (row.job.members or row.job.options.get("after")):
        return True
    return error.code == "ERR" or (error.code == "NOREPL" and row.job.options.get("replicate") is not None)


def _partition(rows: Sequence[_Row]) -> list[list[_Row]]:
    """Split rows into lists that share no group or key. Those are one namespace, since `rerun` groups by its key."""
    parents: dict[object, object] = {}

    def root(node: object) -> object:
        while node in parents:
            node = parents[node]
        return node

    for row in rows:
        for name in {row.job.options.get("group"), row.job.options.get("key")} - {None}:
            if (own := root(row.id)) != (other := root((row.queue, name))):
                parents[own] = other
    parts = defaultdict(list)
    for row in rows:
        parts[root(row.id)].append(row)
    return list(parts.values())
