"""A transactional outbox for SQLAlchemy: a task runs if, and only if, its database transaction commits."""

from __future__ import annotations

import asyncio
import math
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, cast
from weakref import WeakKeyDictionary

from sqlalchemy import Connection, Engine, MetaData
from sqlalchemy.orm import Session, scoped_session

from . import asyncio as aio
from ._client import _tracing
from ._client._options import Duration, seconds
from ._connection._protocol import Call
from ._outbox import _format
from ._outbox._drivers import AsyncDriver, BlockingDriver, Database, Driver
from ._outbox._isolation import Isolation
from ._outbox._monitor import Metrics, RateLimitedLog
from ._outbox._schemas import SchemaChooser
from ._outbox._sender import Sender
from ._outbox._sessions import SessionRouter
from ._outbox._table import OutboxTable, outbox_table
from ._outbox._turns import insert_in_turn
from ._tasks import _capture, _partitions
from ._worker._senders import Report
from .tasks import Task
from .worker import Worker

if TYPE_CHECKING:
    from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine, AsyncSession, async_scoped_session

    _Session = Session | scoped_session[Any] | Connection
    _AsyncSession = AsyncSession | async_scoped_session[Any] | AsyncConnection

__all__ = ["Outbox", "outbox_table"]


#: The tokens of the rows that each capture has. A rollback brings such rows back.
_captured_tokens: WeakKeyDictionary[_capture.Capture, set[str]] = WeakKeyDictionary()


class Outbox:
    """Adds the table `disque_outbox` to `metadata`. A running worker sends the committed rows every `poll` seconds.

    `schema` is the table's schema in the database; by default that of `metadata`. The `schema_translate_map` of
    `engine` applies to it, and that of a session does not.
    """

    def __init__(
        self,
        worker: Worker | aio.Worker,
        engine: Engine | AsyncEngine,
        metadata: MetaData,
        *,
        poll: Duration = 0.25,
        schema: str | None = None,
    ) -> None:
        self._is_async = _is_async_instance(engine, "AsyncEngine")
        if not isinstance(worker, (Worker, aio.Worker)):
            raise TypeError(f"the outbox needs a Worker, not {type(worker).__name__}")
        if not (self._is_async or isinstance(engine, Engine)):
            raise TypeError(f"the outbox needs an Engine or an AsyncEngine, not {type(engine).__name__}")
        if self._is_async and not worker._is_async:
            raise TypeError("an AsyncEngine needs disque.asyncio.Worker; give the outbox of a thread worker an Engine")
        self._poll = seconds(poll)
        if not (isinstance(self._poll, (int, float)) and 0 < self._poll < math.inf):
            raise ValueError(f"poll must be a positive number of seconds, not {poll!r}")
        if engine.dialect.name not in ("postgresql", "sqlite"):
            raise ValueError(f"the outbox needs PostgreSQL or SQLite, not {engine.dialect.name}")
        declared, sync_engine = (
            outbox_table(metadata, schema=schema),
            cast(Engine, getattr(engine, "sync_engine", engine)),
        )
        chooser = SchemaChooser(declared, sync_engine, is_schema_named=schema is not None)
        self._table = OutboxTable(declared, engine.dialect.name, chooser)
        self._router = SessionRouter(declared, sync_engine, self._table.insert)
        self._database = Database(engine, chooser.sender_options, Isolation())
        self._worker, self._producer = worker, worker._task_producer
        #: The enqueued tasks by queue, for a capture. They may belong to other workers.
        self._tasks: dict[str, Task[..., Any]] = {}
        self._log = RateLimitedLog()
        worker._outbox_senders.add(self._asending if worker._is_async else self._sending)

    def enqueue[**P](self, session: _Session, task: Task[P, Any], /, *args: P.args, **kwargs: P.kwargs) -> None:
        """Insert the task's job in the session's transaction. This needs no connection to disque."""
        _check_session(session, "enqueue")
        with self._new_row(task, args, kwargs) as row:
            self._router.insert(session, row)

    async def aenqueue[**P](
        self, session: _AsyncSession, task: Task[P, Any], /, *args: P.args, **kwargs: P.kwargs
    ) -> None:
        _check_async_session(session, "enqueue")
        await insert_in_turn(session, self._new_row(task, args, kwargs), self._router.insert)

    def flush(self, session: _Session | None = None) -> None:
        """Send rows until none is sendable, or another sender has the lock. Errors of the database are raised.

        Within `capture`, move the rows into the capture. Only there, they can be read through a test's `session`.
        """
        execute = None
        if session is not None:
            _check_session(session, "flush")
            _require_capture()
            execute = partial(session.execute, **self._router.arguments_for(session))
        elif self._is_async:
            raise TypeError("with an AsyncEngine, use aflush")
        driver = BlockingDriver(self._producer, self._database, execute)
        driver.run(self._flush(driver))

    async def aflush(self, session: _AsyncSession | None = None) -> None:
        execute = None
        if session is not None:
            _check_async_session(session, "flush")
            _require_capture()
            execute = partial(session.execute, **self._router.arguments_for(session))
        elif not self._is_async:
            return await asyncio.to_thread(self.flush)
        driver = AsyncDriver(self._producer, self._database, execute)
        await driver.run(self._flush(driver))

    @contextmanager
    def _new_row(self, task: Task[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> Iterator[dict[str, str]]:
        if not isinstance(task, Task):
            raise TypeError(f"the outbox needs a task, as @worker.task returns it, not {type(task).__name__}")
        body, plan = task._single_job(args, kwargs)
        # A row has the options as they were stated. Only a cost may be missing from those of the task.
        options: dict[str, Any] = {**task.options, "cost": plan["cost"]} if "cost" in plan else {**task.options}
        self._tasks[task._own_queue] = task
        with _tracing.tracer.send(task.queue, options.get("attributes")) as sending:
            if sending.attributes:
                options["attributes"] = sending.attributes
            yield {"queue": task.queue, "job": _format.encode(task.queue, body, options, task._batch)}

    def _flush(self, driver: Driver) -> Call[None]:
        if capture := _capture.active:
            return self._move_to_capture(driver, _captured_tokens.setdefault(capture, set()))
        return Sender(self._table, driver, self._log, Metrics()).flush()

    def _move_to_capture(self, driver: Driver, tokens: set[str]) -> Call[None]:
        """Move one row at a time, because an eager capture runs its task, which may raise, enqueue or flush."""
        while rows := (yield from driver.query(self._table.read((), 1))):
            row, job = rows[0], _format.decode(rows[0].job)
            tasks = self._worker._tasks | self._tasks
            partitioned = [queue for queue, task in tasks.items() if task._is_partitioned]
            if not (task := tasks.get(row.queue) or tasks.get(_partitions.task_of(row.queue, partitioned))):
                raise LookupError(f"disque_outbox has a row for {row.queue}, which is no task of this worker")
            yield from driver.query(self._table.delete([row.id]))
            if job.token not in tokens:
                tokens.add(job.token)
                yield "call", partial(driver.add_task, task, row.queue, job.body, job.add_options())

    def _polling(self, driver: Driver, report: Report | None) -> Call[None]:
        return Sender(self._table, driver, self._log, Metrics(report)).poll(self._poll)

    @contextmanager
    def _sending(self, report: Report | None) -> Iterator[None]:
        driver = BlockingDriver(self._producer, self._database)
        with driver.in_background(self._polling(driver, report)):
            yield

    @asynccontextmanager
    async def _asending(self, report: Report | None) -> AsyncIterator[None]:
        if self._is_async:
            driver = AsyncDriver(self._producer, self._database)
            async with driver.in_background(self._polling(driver, report)):
                yield
        else:
            with ExitStack() as sending:
                sending.enter_context(self._sending(report))
                yield
                await asyncio.to_thread(sending.close)


def _is_async_instance(value: object, *classes: str) -> bool:
    """Importing SQLAlchemy's asyncio extension would fail in an application without greenlet."""
    module = sys.modules.get("sqlalchemy.ext.asyncio")
    return module is not None and isinstance(value, tuple(getattr(module, name) for name in classes))


def _require_capture() -> None:
    if not _capture.active:
        raise ValueError("flush takes a session only within capture, since it would send uncommitted rows")


def _check_session(session: object, method: str) -> None:
    if not isinstance(session, (Session, scoped_session, Connection)):
        kind = type(session).__name__
        raise TypeError(f"{method} needs a Session or a Connection, not {kind}; a{method} takes those of asyncio")


def _check_async_session(session: object, method: str) -> None:
    if not _is_async_instance(session, "AsyncSession", "async_scoped_session", "AsyncConnection"):
        kind = type(session).__name__
        raise TypeError(f"a{method} needs an AsyncSession or an AsyncConnection, not {kind}; {method} takes the others")
