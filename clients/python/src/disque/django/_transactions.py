"""Holds a task back until the database transactions around its `enqueue` have committed."""

import threading
import weakref
from collections.abc import Callable
from contextlib import suppress
from dataclasses import fields
from typing import Any, Protocol

from django.db import connections
from django.tasks import TaskResult

from .._tasks._capture import UntilCommit
from ..errors import DisqueError

#: Seconds after which a server of 0.12.0 adds a status check for a prepared job.
CHECK_AFTER = UntilCommit(3600)
#: A transaction that reads the state of its own task more often is waiting for it.
MOST_READS = 5

#: The jobs that were added before their commit, by their transaction's thread and their ID.
_prepared: weakref.WeakValueDictionary[tuple[int, str], PendingJob] = weakref.WeakValueDictionary()


class Outbox(Protocol):
    """The ways to send one task."""

    def send(self, prepared: float | None = None) -> str: ...

    def commit(self, id: str) -> None: ...

    def cancel(self, id: str) -> None: ...


def open_transactions() -> list[Any]:
    """This thread's connections that are inside `atomic`. The blocks of a `TestCase` never commit, and do not count."""
    return [
        connection
        for connection in connections.all(initialized_only=True)
        if connection.in_atomic_block and not all(block._from_testcase for block in connection.atomic_blocks)
    ]


def enqueue_on_commit(result: TaskResult, outbox: Outbox, on_enqueued: Callable[[TaskResult], None]) -> TaskResult:
    """Return a copy of `result` that gets its ID at the commit, or when the ID is first read."""
    pending = PendingResult(**{field.name: getattr(result, field.name) for field in fields(result) if field.init})
    _ID.__set__(pending, job := PendingJob(outbox))
    transactions = open_transactions()

    def on_commit() -> None:
        transactions.pop()
        if not transactions:
            _ID.__set__(pending, job.commit())
            object.__setattr__(pending, "__class__", TaskResult)
            on_enqueued(pending)

    # Django has no hook for a rollback, but it drops its callbacks then.
    job.watch(on_commit)
    for connection in list(transactions):
        connection.on_commit(on_commit)
    return pending


def refuse_polling(id: str) -> None:
    """Raise if this thread keeps reading the state of a task that waits for this thread's commit."""
    if job := _prepared.get((threading.get_ident(), id)):
        job.count_read()


class PendingJob:
    """The job of a task whose transaction has not committed yet.

    Only the server can make a job's ID. So if the ID is needed before the commit, the job is added as prepared.
    """

    def __init__(self, outbox: Outbox) -> None:
        self._outbox = outbox
        self._id: str | None = None
        self._is_open = True
        self._thread = threading.get_ident()
        self._reads = 0

    def id(self) -> str:
        """Empty if the transaction was rolled back before anything was sent."""
        if self._id is None and self._is_open:
            self._id = self._outbox.send(prepared=CHECK_AFTER)
            _prepared[self._thread, self._id] = self
        return self._id or ""

    def count_read(self) -> None:
        self._reads += 1
        if self._is_open and self._reads > MOST_READS:
            raise RuntimeError(
                f"task {self._id} starts only when this transaction commits. Wait for it after the atomic block, "
                "or set enqueue_on_commit to False in the backend's OPTIONS"
            )

    def commit(self) -> str:
        self._is_open = False
        if self._id is None:
            self._id = self._outbox.send()
        else:
            self._outbox.commit(self._id)
        return self._id

    def watch(self, callback: Callable[[], None]) -> None:
        """Treat it as a rollback if `callback` is dropped before the commit."""
        weakref.finalize(callback, self._roll_back).atexit = False

    def _roll_back(self) -> None:
        was_open, self._is_open = self._is_open, False
        if was_open and self._id is not None:
            # The garbage collector may call this anywhere, even while this thread holds a lock of the client.
            threading.Thread(target=self._cancel, args=[self._id], name="disque-rollback").start()

    def _cancel(self, id: str) -> None:
        with suppress(DisqueError):  # It is never queued, and ends after a day.
            self._outbox.cancel(id)


#: The slot in which a result stores its ID. That of a `PendingResult` holds its `PendingJob`.
_ID: Any = vars(TaskResult)["id"]


class PendingResult(TaskResult):  # type: ignore[misc]
    """The result of a task until its transaction commits. Then it becomes a plain `TaskResult`."""

    __slots__ = ()

    @property
    def id(self) -> str:
        job: PendingJob | str = _ID.__get__(self)
        return job if isinstance(job, str) else job.id()

    @id.setter
    def id(self, id: str) -> None:
        _ID.__set__(self, id)

    def __repr__(self) -> str:
        return f"<TaskResult of {self.task.module_path}, which is enqueued on commit>"
