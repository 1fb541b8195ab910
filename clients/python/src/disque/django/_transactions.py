"""Adds a task as a prepared job inside the transactions around its `enqueue`, and resolves it when they end."""

import threading
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from django.db import connections

from .._tasks import _capture
from .._tasks._producer import Prepared
from . import _resolving
from ._connections import Connection, Ending, observer_of

#: A transaction that reads the state of its own task more often is waiting for it.
MOST_READS = 5

#: The jobs of open transactions, by their transaction's thread and their ID.
_pending: weakref.WeakValueDictionary[tuple[int, str], PendingJob] = weakref.WeakValueDictionary()


def open_transactions() -> list[Connection]:
    """This thread's connections that are inside `atomic`. The blocks of a `TestCase` never commit, and do not count."""
    return [
        connection
        for connection in connections.all(initialized_only=True)
        if connection.in_atomic_block and not all(block._from_testcase for block in connection.atomic_blocks)
    ]


def follow_transactions(job: Prepared, announce: Callable[[], None]) -> None:
    """Commit the job and call `announce` once all open transactions have committed. Cancel it if one rolls back."""
    pending = _pending[threading.get_ident(), job.id] = PendingJob(job, announce)
    for connection in list(pending.awaited):
        observer_of(connection, _end, _around_hooks).add(pending)
        connection.on_commit(pending.hook(connection))


def refuse_polling(id: str) -> None:
    """Raise if this thread keeps reading the state of a task that waits for this thread's commit."""
    if pending := _pending.get((threading.get_ident(), id)):
        pending.count_read()


class PendingJob:
    """A prepared job, and the connections whose transactions it waits for."""

    def __init__(self, job: Prepared, announce: Callable[[], None]) -> None:
        self.job = job
        self.awaited = set(open_transactions())
        #: Set while the callbacks of a commit run. `captureOnCommitCallbacks` runs them without one.
        self.resolution: _resolving.Resolution | None = None
        self._announce = announce
        self._needs_announcing = False
        self._reads = 0

    def end(self, connection: Connection, ending: Ending) -> bool:
        """Note how a transaction has ended. Returns whether that decides the job."""
        if connection not in self.awaited:
            return False
        self.awaited = self.awaited - {connection} if ending is Ending.COMMITTED else set()
        self._needs_announcing = ending is Ending.COMMITTED and not self.awaited
        return not self.awaited

    def hook(self, connection: Connection) -> Callable[[], None]:
        """A callback for `on_commit`. The task may rely on the earlier callbacks, so this is what commits its job."""

        def on_commit() -> None:
            if self.end(connection, Ending.COMMITTED):
                if self.resolution:
                    self.resolution.add([self.job])
                else:
                    _resolving.resolve([self.job], Ending.COMMITTED)
            if self._needs_announcing:
                self._needs_announcing = False
                self._announce()
                if _capture.active and _capture.active._eager:
                    _capture.active.run()

        return on_commit

    def count_read(self) -> None:
        self._reads += 1
        if self.awaited and self._reads > MOST_READS:
            raise RuntimeError(
                f"task {self.job.id} starts only when this transaction commits. Wait for it after the atomic block, "
                "or set enqueue_on_commit to False in the backend's OPTIONS"
            )


@contextmanager
def _around_hooks(connection: Connection, jobs: list[PendingJob]) -> Iterator[None]:
    """Django skips the callbacks behind one that raises, so this commits the jobs that are left."""
    resolution = _resolving.Resolution(Ending.COMMITTED)
    for pending in jobs:
        pending.resolution = resolution
    try:
        yield
    finally:
        for pending in jobs:
            pending.resolution = None
        skipped = [pending for pending in jobs if pending.end(connection, Ending.COMMITTED)]
        resolution.finish([pending.job for pending in skipped])
        for pending in skipped:
            pending.hook(connection)()


def _end(connection: Connection, ending: Ending, jobs: list[PendingJob]) -> None:
    decided = [pending for pending in jobs if pending.end(connection, ending)]
    _resolving.resolve([pending.job for pending in decided], ending)
    if ending is Ending.COMMITTED:
        # Django skips the callbacks behind one that raises, so these go ahead of the application's.
        connection.run_on_commit[:0] = [(set(), pending.hook(connection), False) for pending in decided]
