"""The I/O of the outbox's sender: with threads for an `Engine`, and with asyncio for an `AsyncEngine`."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager, nullcontext, suppress
from typing import Any

from sqlalchemy import Executable

from .._connection._protocol import Call
from .._tasks._producer import Producer

THREADS = 16
#: Seconds that a stopping worker waits for its sender to release the lock.
STOP_SECONDS = 3.0


class BlockingDriver:
    def __init__(self, producer: Producer, engine: Any, session: Any = None) -> None:
        """Each `query` takes a connection of its own from `engine`, unless there is a `session`."""
        self.client = producer.blocking()
        self.add_task = producer.add
        self.run = self.client._run
        self.stopping = threading.Event()
        self._engine = engine
        self._begin = engine.begin if session is None else lambda: nullcontext(session)

    def query(self, statement: Executable) -> Call[Any]:
        return (yield "call", lambda: self._execute(statement))

    def _execute(self, statement: Executable) -> Any:
        with self._begin() as connection:
            return _rows(connection.execute(statement))

    def execute_chain(self, statements: Iterable[Executable]) -> Any:
        """Execute and commit each statement on one connection, until one returns no rows. Return the last rows."""
        with self._engine.connect() as connection:
            for statement in statements:
                with connection.begin():
                    if not (rows := _rows(connection.execute(statement))):
                        break
        return rows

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
    def __init__(self, producer: Producer, engine: Any, session: Any = None) -> None:
        self.client = producer.asyncio()
        self.add_task = producer.aadd
        self.run = self.client._run
        self.stopping = asyncio.Event()
        self._engine = engine
        self._begin = engine.begin if session is None else lambda: nullcontext(session)

    def query(self, statement: Executable) -> Call[Any]:
        return (yield "call", lambda: self._execute(statement))

    async def _execute(self, statement: Executable) -> Any:
        async with self._begin() as connection:
            return _rows(await connection.execute(statement))

    async def execute_chain(self, statements: Iterable[Executable]) -> Any:
        async with self._engine.connect() as connection:
            for statement in statements:
                async with connection.begin():
                    if not (rows := _rows(await connection.execute(statement))):
                        break
        return rows

    async def run_concurrently(self, calls: Sequence[Call[None]]) -> None:
        await asyncio.gather(*map(self.run, calls))

    async def sleep(self, seconds: float) -> None:
        with suppress(asyncio.TimeoutError):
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


def _rows(result: Any) -> Any:
    return result.all() if result.returns_rows else []
