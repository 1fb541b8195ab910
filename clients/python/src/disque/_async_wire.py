"""The I/O of the asyncio client."""

import asyncio
import inspect
import os
import socket
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

import redis
from redis.asyncio import Connection
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff

from ._connection import _sockets, _tls
from ._connection._deadline import SILENCE, STEP
from ._connection._protocol import ERROR_REPLIES, Call, ConnectionFailed, Exchange, Request, Watch, translate
from ._nodes import Address
from ._wire import discard_unsent, take_batch

#: A timer that fires so many seconds late shows that the event loop was blocked.
BLOCKED_LOOP = 0.1


@dataclass
class Waiter:
    request: Request
    finished: asyncio.Future[None]


class Pipeline:
    """Sends requests in batches from up to `limit` tasks of its own, so that cancelling a caller affects no other."""

    def __init__(self, send: Callable[[Sequence[Request]], Awaitable[None]], limit: int) -> None:
        self._send = send
        self._limit = limit
        self._by_process: dict[int, tuple[deque[Waiter], set[asyncio.Task[None]]]] = {}

    def submit(self, request: Request) -> asyncio.Future[None]:
        waiting, senders = self._by_process.setdefault(os.getpid(), (deque(), set()))
        waiting.append(waiter := Waiter(request, asyncio.get_running_loop().create_future()))
        # A task that was cancelled before its first step has not removed itself.
        senders.difference_update([task for task in senders if task.done()])
        if len(senders) < self._limit:
            senders.add(asyncio.create_task(self._drain(waiting), name="disque-pipeline"))
        return waiter.finished

    async def _drain(self, waiting: deque[Waiter]) -> None:
        while waiting:
            batch = [waiter for waiter in take_batch(waiting) if not waiter.finished.cancelled()]
            failure: Exception = ConnectionFailed("the task that sent it was cancelled")
            try:
                if batch:
                    await self._send([waiter.request for waiter in batch])
            except Exception as error:
                failure = error
            finally:
                for waiter in batch:
                    waiter.request.finish(error=failure)
                    if not waiter.finished.done():
                        waiter.finished.set_result(None)


class ReplyTimer:
    """Aborts a connection that has been silent for `limit` seconds, which ends a stalled write as well as a read.

    A reply that is still arriving gets more time, since a busy event loop reads a large one slowly.
    """

    def __init__(
        self, connection: Connection, limit: float, is_alive: Callable[[], Awaitable[bool]] | None, blocks: float
    ) -> None:
        """`is_alive` is asked while the reply is late, and ends the wait early if the node does not answer that."""
        reader, writer = _sockets.reader_of(connection), _sockets.writer_of(connection)
        assert reader is not None and writer is not None
        self._transport, self._reader = writer.transport, reader
        self._limit = limit
        self._loop = asyncio.get_running_loop()
        self._has_received = False
        self._was_late = False
        #: Why it has aborted the connection.
        self.failure: str | None = None
        vars(self._reader)["feed_data"] = self._feed_data
        self._timer = self._loop.call_later(limit, self._check)
        self._probe: asyncio.TimerHandle | asyncio.Task[None] | None = None
        if is_alive:
            self._probe = self._loop.call_later(blocks + SILENCE / 2, self._start_probing, is_alive)

    def cancel(self) -> None:
        self._timer.cancel()
        if self._probe:
            self._probe.cancel()
        del vars(self._reader)["feed_data"]

    def _start_probing(self, is_alive: Callable[[], Awaitable[bool]]) -> None:
        async def probe() -> None:
            while await is_alive() or self._has_received:
                await asyncio.sleep(SILENCE / 2)
            self._abort("the node has fallen silent")

        self._probe = self._loop.create_task(probe(), name="disque-probe")

    def _abort(self, failure: str) -> None:
        self.failure = failure
        discard_unsent(self._transport.get_extra_info("socket"))
        self._transport.abort()

    def _feed_data(self, data: bytes) -> None:
        self._has_received = True
        type(self._reader).feed_data(self._reader, data)

    def _check(self) -> None:
        # A blocked loop may not even have sent the request. That excuses the node once.
        is_excused = not self._was_late and self._loop.time() > self._timer.when() + BLOCKED_LOOP
        if self._has_received or is_excused:
            self._has_received, self._was_late = False, self._was_late or is_excused
            self._timer = self._loop.call_later(max(self._limit, BLOCKED_LOOP), self._check)
        else:
            self._abort(f"no reply in {self._limit:.3g} s")


class AsyncWire:
    def __init__(self, connect_timeout: float) -> None:
        self.connect_timeout = connect_timeout

    async def run[T](self, call: Call[T]) -> T:
        try:
            step = next(call)
            while True:
                name, *arguments = step
                try:
                    outcome = await getattr(self, name)(*arguments)
                except BaseException as error:
                    step = call.throw(error)
                else:
                    step = call.send(outcome)
        except StopIteration as end:
            result: T = end.value
            return result

    def pipeline(self, exchange: Exchange, limit: int) -> Pipeline:
        return Pipeline(lambda requests: self.run(exchange(requests)), limit)

    def submit(self, pipeline: Pipeline, request: Request) -> Awaitable[None]:
        return pipeline.submit(request)

    def start_opening(self, address: Address) -> asyncio.Task[Connection]:
        return asyncio.create_task(self.open(address), name="disque-connect")

    async def wait[T](self, future: asyncio.Future[T], seconds: float) -> None:
        await asyncio.wait([future], timeout=seconds)

    async def open(self, address: Address) -> Connection:
        kind = _tls.AsyncConnection if address.tls else Connection
        connection = kind(
            socket_connect_timeout=None,
            socket_timeout=None,
            retry=Retry(NoBackoff(), 0),
            **address.arguments(),
        )
        _sockets.check(connection)
        try:
            await _within_steps(connection.connect(), self.connect_timeout)  # type: ignore[no-untyped-call]
        except BaseException as error:
            self.drop(connection)
            if isinstance(error, (redis.AuthenticationError, redis.ResponseError)):
                raise
            if isinstance(error, (redis.RedisError, OSError)):
                raise ConnectionFailed(str(error) or "no answer in time") from None
            raise
        return connection

    async def exchange(self, connection: Connection, requests: Sequence[Request], watch: Watch | None = None) -> None:
        is_alive = watch.is_alive if watch else None
        for request in requests:
            limit = watch.limit(request, is_first=request is requests[0]) if watch else request.limit
            timer = ReplyTimer(connection, limit, (lambda: self.run(is_alive())) if is_alive else None, request.blocks)
            try:
                if request is requests[0]:
                    await connection.send_packed_command(b"".join(each.payload for each in requests), False)
                request.finish(await connection.read_response(disconnect_on_error=False))
            except ERROR_REPLIES as error:
                request.finish(error=translate(error))
            except (redis.RedisError, OSError) as error:
                raise ConnectionFailed(timer.failure or str(error)) from None
            finally:
                timer.cancel()

    async def call(self, function: Callable[[], object]) -> object:
        result = function()
        return await result if inspect.isawaitable(result) else result

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def is_stale(self, connection: Connection) -> bool:
        reader = _sockets.reader_of(connection)
        return reader is None or reader.at_eof() or reader.exception() is not None

    def drop(self, connection: Connection) -> None:
        # This cannot wait, since a cancelled task calls it too.
        if writer := _sockets.writer_of(connection):
            try:
                writer.close()
            except RuntimeError:  # Its event loop is closed, so only the garbage collector releases the descriptor.
                with suppress(AttributeError, OSError):
                    writer.get_extra_info("socket").shutdown(socket.SHUT_RDWR)
            _sockets.mark_closed(connection)


async def _within_steps(work: Awaitable[None], seconds: float) -> None:
    """Like `asyncio.wait_for`, but it counts short steps, so that a blocked event loop uses up little of the time."""
    task = asyncio.ensure_future(work)
    try:
        while seconds > 0 and not task.done():
            await asyncio.wait([task], timeout=min(STEP, seconds))
            seconds -= STEP
    finally:
        task.cancel()
    if not task.done():
        raise TimeoutError
    task.result()
