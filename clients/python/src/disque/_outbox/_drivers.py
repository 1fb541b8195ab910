"""The I/O of the outbox's sender: with threads for an `Engine`, and with asyncio for an `AsyncEngine`."""

import asyncio
import threading
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import Any, NamedTuple

from sqlalchemy import Connection, Executable
from sqlalchemy.exc import DBAPIError

from .._connection._protocol import Call
from .._tasks._producer import Producer
from ._isolation import Isolation
from ._table import LIMIT_IDLE_TIME

THREADS = 16
#: Seconds that a stopping worker waits for its sender to release the lock.
STOP_SECONDS = 3.0


class Database(NamedTuple):
    engine: Any
    #: Execution options for each connection. Those of an engine would yield to its parent's options and listeners.
    options: Mapping[str, Any]
    isolation: Isolation


class BlockingDriver:
    def __init__(
        self, producer: Producer, database: Database, execute: Callable[[Executable], Any] | None = None
    ) -> None:
        """Each `query` takes a connection of its own from `database`, unless it is given a session's `execute`."""
        self.client = producer.blocking()
        self.add_task = producer.add
        self.run = self.client._run
        self.stopping = threading.Event()
        self._database, self._in_session = database, execute

    def query(self, statement: Executable) -> Call[Any]:
        return (yield "call", lambda: self._execute(statement))

    def _execute(self, statement: Executable) -> Any:
        return _rows(self._in_session(statement)) if self._in_session else self.execute_chain([statement])

    def execute_chain(self, statements: Iterable[Executable]) -> Any:
        with self._database.engine.connect() as connection:
            return _execute_chain(connection, self._database, statements)

    def run_concurrently(self, calls: Sequence[Call[None]]) -> None:
        with ThreadPoolExecutor(THREADS, "disque-outbox") as threads:
            list(threads.map(self.run, calls))

    def sleep(self, seconds: float) -> None:
        self.stopping.wait(seconds)

    @contextmanager
    def in_background(self, call: Call[None]) -> Iterator[None]:
        thread = threading.Thread(target=self.run, args=[call], name="disque-outbox", daemon=True)
        thread.start()
        try:
            yield
        finally:
            self.stopping.set()
            thread.join(STOP_SECONDS)


class AsyncDriver:
    def __init__(
        self, producer: Producer, database: Database, execute: Callable[[Executable], Any] | None = None
    ) -> None:
        self.client = producer.asyncio()
        self.add_task = producer.aadd
        self.run = self.client._run
        self.stopping = asyncio.Event()
        self._database, self._in_session = database, execute

    def query(self, statement: Executable) -> Call[Any]:
        return (yield "call", lambda: self._execute(statement))

    async def _execute(self, statement: Executable) -> Any:
        return _rows(await self._in_session(statement)) if self._in_session else await self.execute_chain([statement])

    async def execute_chain(self, statements: Iterable[Executable]) -> Any:
        async with self._database.engine.connect() as connection:
            return await connection.run_sync(_execute_chain, self._database, statements)

    async def run_concurrently(self, calls: Sequence[Call[None]]) -> None:
        await asyncio.gather(*map(self.run, calls))

    async def sleep(self, seconds: float) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(self.stopping.wait(), seconds)

    @asynccontextmanager
    async def in_background(self, call: Call[None]) -> AsyncIterator[None]:
        task = asyncio.create_task(self.run(call), name="disque-outbox")
        try:
            yield
        finally:
            self.stopping.set()
            await asyncio.wait([task], timeout=STOP_SECONDS)
            task.cancel()


Driver = BlockingDriver | AsyncDriver


def _execute_chain(connection: Connection, database: Database, statements: Iterable[Executable]) -> Any:
    """Execute and commit each statement, until one returns no rows. Return the last rows."""
    connection.execution_options(**database.options)
    is_postgres_write = False
    try:
        for statement in statements:
            is_postgres_write = statement.is_dml and connection.dialect.name == "postgresql"
            with database.isolation.transaction(connection):
                if is_postgres_write:
                    connection.execute(LIMIT_IDLE_TIME)
                if not (rows := _rows(connection.execute(statement))):
                    break
    except DBAPIError:
        # After a failover the connection may be open but read-only, and the pool would hand it out for ever.
        if is_postgres_write:
            connection.invalidate()
        raise
    return rows


def _rows(result: Any) -> Any:
    return result.all() if result.returns_rows else []
