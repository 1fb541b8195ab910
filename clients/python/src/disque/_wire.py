"""The I/O of the blocking client."""

import os
import socket
import struct
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from concurrent import futures
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Protocol

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from ._connection import _sockets, _tls
from ._connection._deadline import SILENCE
from ._connection._protocol import ERROR_REPLIES, Call, ConnectionFailed, Exchange, Request, Watch, translate
from ._connection._stream import NO_REPLY, Stream
from ._nodes import Address

#: Limits of one batch of pipelined requests.
BATCH_REQUESTS = 256
BATCH_BYTES = 1 << 20
#: Fewer bytes fit into the socket's buffer, so that sending them does not wait for the node.
BUFFERED_BYTES = 1 << 14


class Queued(Protocol):
    request: Request


def take_batch[Q: Queued](queue: deque[Q]) -> list[Q]:
    batch: list[Q] = []
    size = 0
    while queue and len(batch) < BATCH_REQUESTS and size < BATCH_BYTES:
        batch.append(queue.popleft())
        size += len(batch[-1].request.payload)
    return batch


def discard_unsent(stream: socket.socket | None) -> None:
    """Make closing the socket reset it. The kernel would otherwise go on sending a request that was given up."""
    if stream is not None:
        with suppress(OSError):
            stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


@dataclass(eq=False)
class Waiter:
    request: Request
    woken: threading.Event = field(default_factory=threading.Event)
    #: Not empty if this thread is woken to send a batch, which begins with its own request.
    batch: list[Waiter] = field(default_factory=list)


@dataclass
class Senders:
    """The state of a pipeline in one process."""

    # The lambda looks the class up late, since gevent may replace it after this module is imported.
    lock: threading.Lock = field(default_factory=lambda: threading.Lock())
    active: int = 0
    waiting: deque[Waiter] = field(default_factory=deque)


class Pipeline:
    """Lets `limit` threads use a connection each. Other threads queue up, and the first sends the requests of all."""

    def __init__(self, send: Callable[[Sequence[Request]], None], limit: int) -> None:
        self._send = send
        self._limit = limit
        self._by_process: dict[int, Senders] = {}

    def submit(self, request: Request) -> None:
        senders = self._by_process.get(os.getpid()) or self._by_process.setdefault(os.getpid(), Senders())
        with senders.lock:
            if senders.active < self._limit:
                senders.active += 1
                waiter = None
            else:
                senders.waiting.append(waiter := Waiter(request))
        followers: list[Waiter] = []
        if waiter:
            self._wait(senders, waiter)
            if not waiter.batch:
                return
            followers = waiter.batch[1:]
        try:
            self._send([request, *[follower.request for follower in followers]])
        finally:
            for follower in followers:
                follower.request.finish(error=ConnectionFailed("the thread that sent it was interrupted"))
                follower.woken.set()
            with senders.lock:
                self._hand_over(senders)

    def _wait(self, senders: Senders, waiter: Waiter) -> None:
        try:
            waiter.woken.wait()
        except BaseException:
            with senders.lock:
                if waiter.batch:
                    senders.waiting.extendleft(reversed(waiter.batch[1:]))
                    self._hand_over(senders)
                elif waiter in senders.waiting:
                    senders.waiting.remove(waiter)
                else:
                    waiter.request.finish()  # It must not be chosen to send if its batch is queued again.
            raise

    @staticmethod
    def _hand_over(senders: Senders) -> None:
        while senders.waiting and senders.waiting[0].request.is_finished:
            senders.waiting.popleft()
        if senders.waiting:
            batch = take_batch(senders.waiting)
            batch[0].batch = batch
            batch[0].woken.set()
        else:
            senders.active -= 1


class BlockingWire:
    """Uses connections of redis-py, with its retries turned off."""

    def __init__(self, connect_timeout: float, reply_timeout: float) -> None:
        self.connect_timeout = connect_timeout
        self.reply_timeout = reply_timeout

    def run[T](self, call: Call[T]) -> T:
        try:
            step = next(call)
            while True:
                name, *arguments = step
                try:
                    outcome = getattr(self, name)(*arguments)
                except BaseException as error:
                    step = call.throw(error)
                else:
                    step = call.send(outcome)
        except StopIteration as end:
            result: T = end.value
            return result

    def pipeline(self, exchange: Exchange, limit: int) -> Pipeline:
        return Pipeline(lambda requests: self.run(exchange(requests)), limit)

    def submit(self, pipeline: Pipeline, request: Request) -> None:
        pipeline.submit(request)

    def start_opening(self, address: Address) -> futures.Future[Stream]:
        """Connect in a thread, because resolving a name has no timeout."""
        opening: futures.Future[Stream] = futures.Future()
        opening.set_running_or_notify_cancel()

        def connect() -> None:
            try:
                opening.set_result(self.open(address))
            except BaseException as error:
                opening.set_exception(error)

        try:
            threading.Thread(target=connect, name="disque-connect", daemon=True).start()
        except RuntimeError:  # The interpreter is shutting down, or has too many threads.
            connect()
        return opening

    def wait[T](self, future: futures.Future[T], seconds: float) -> None:
        futures.wait([future], seconds)

    def open(self, address: Address) -> Stream:
        kind = _tls.Connection if address.tls else redis.Connection
        connection = kind(
            socket_connect_timeout=self.connect_timeout,
            socket_timeout=self.reply_timeout,
            retry=Retry(NoBackoff(), 0),
            **address.arguments(),
        )
        _sockets.check(connection)
        try:
            connection.connect()  # type: ignore[no-untyped-call]
        except redis.AuthenticationError, redis.ResponseError:
            raise
        except (redis.RedisError, OSError) as error:
            raise ConnectionFailed(str(error)) from None
        return _sockets.stream_of(connection)

    def exchange(self, connection: Stream, requests: Sequence[Request], watch: Watch | None = None) -> None:
        payload, timeout = b"".join([request.payload for request in requests]), None
        if watch and len(payload) > BUFFERED_BYTES:
            timeout = max(0.001, watch.limit(requests[0], is_first=True))
        try:
            self.send(connection, payload, timeout)
            for request in requests:
                limit = watch.limit(request, is_first=request is requests[0]) if watch else request.limit
                self._await_reply(connection, request, limit, watch.is_alive if watch else None)
        except ConnectionFailed:
            discard_unsent(connection.socket)
            raise

    def _await_reply(
        self, connection: Stream, request: Request, limit: float, is_alive: Callable[[], Call[bool]] | None
    ) -> None:
        until, wait = time.monotonic() + limit, request.blocks + SILENCE / 2
        while is_alive and time.monotonic() + wait < until:
            if self.receive(connection, request, wait):
                return
            if not self.run(is_alive()):
                if self.receive(connection, request, 0):
                    return
                raise ConnectionFailed("the node has fallen silent")
            wait = SILENCE / 2
        if not self.receive(connection, request, max(0, until - time.monotonic())):
            raise ConnectionFailed(f"no reply in {limit:.3g} s")

    def send(self, connection: Stream, payload: bytes, timeout: float | None = None) -> None:
        try:
            connection.send(payload, timeout)
        except OSError as error:
            raise ConnectionFailed(f"sending has failed: {error}") from None
        except BaseException:
            connection.close()  # A part of the command may have been sent.
            raise

    def receive(self, connection: Stream, request: Request, timeout: float) -> bool:
        """Finish the request with the next reply, if one begins to arrive in time."""
        try:
            if (reply := connection.receive(timeout)) is NO_REPLY:
                return False
        except (redis.RedisError, OSError) as error:
            raise ConnectionFailed(str(error)) from None
        if not isinstance(reply, redis.RedisError):
            request.finish(reply)
        elif isinstance(reply, ERROR_REPLIES):
            request.finish(error=translate(reply))
        else:
            raise ConnectionFailed(str(reply))
        return True

    def call[T](self, function: Callable[[], T]) -> T:
        return function()

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def is_stale(self, connection: Stream) -> bool:
        # No reply is due, so anything readable is the end of the stream.
        try:
            return connection.may_be_readable() and connection.receive(0) is not NO_REPLY
        except redis.RedisError, OSError:
            return True

    def drop(self, connection: Stream) -> None:
        connection.close()
