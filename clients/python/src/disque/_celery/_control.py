"""Receives Celery's remote control commands, as a subscriber to a Redis channel would.

Kombu names a worker's control queue after the worker, so workers with one name share it. Each process therefore also
has a *private* queue, with a random part in its name: workers with the same name each get all commands, and none gets
those of an earlier one. A worker that reconnects keeps that queue, and so gets the revocations that it has missed.
The binding names the private queue in its routing key, which a fanout exchange ignores.

The shared queue serves users whose permissions do not cover the private one.

A thread moves the commands into memory as they arrive. So none expires while a task blocks the worker, and the worker
has them before it starts the next task.
"""

import os
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress

from .._connection._protocol import ConnectionFailed
from ..client import Disque
from ..errors import AccessDenied, DisqueError
from ..jobs import Job
from . import _messages
from ._bindings import Route
from ._cluster import log
from ._fetcher import Fetcher
from ._messages import Message
from ._threads import PAUSE, Threads
from ._wakeup import Wakeup

#: Most commands that wait in memory. Further ones stay on the server, until they expire.
MOST_WAITING = 10_000
#: Most commands that are fetched at once.
BATCH = 100
#: Seconds between two attempts while no node answers.
RETRY_PAUSE = 1.0
#: Precedes the name of a private queue in a routing key.
PRIVATE_KEY = "disque-private:"

#: Forked processes share this, so a private queue's name also has the process ID.
_token = os.urandom(6).hex()


def private_queues(routes: list[Route]) -> set[str]:
    """The private queues of the routes to one queue.

    None is returned if a consumer has only the shared queue. The others read that too, and could get a command twice.
    """
    if all(route.type == "fanout" and route.key.startswith(PRIVATE_KEY) for route in routes):
        return {route.key.removeprefix(PRIVATE_KEY) for route in routes}
    return set()


class ControlQueues:
    def __init__(self, prefix: str, on_failover: Callable[[], None]) -> None:
        self._prefix = prefix
        self._on_failover = on_failover
        #: By Kombu's name, the private queue without the prefix, or that name again if there is none.
        self._names: dict[str, str] = {}
        #: Kombu's names of the queues that have a consumer, by the server's full names.
        self._consumed: dict[str, str] = {}
        self.waiting: deque[Job] = deque()
        #: Why the thread cannot fetch. A worker at its prefetch limit learns of an outage only from this.
        self._error: Exception | None = None

    def __contains__(self, queue: str) -> bool:
        return queue in self._names

    def after_fork(self) -> None:
        self._consumed, self.waiting, self._error = {}, deque(), None

    def note_binding(self, queue: str, exchange: str, disque: Disque) -> None:
        """Recognize a control queue among the transient queues of fanout exchanges."""
        if exchange.endswith(".pidbox") and queue.endswith(f".{exchange}") and queue not in self._names:
            name, private = queue, f"{queue.removesuffix(exchange)}{_token}-{os.getpid()}.{exchange}"
            with suppress(AccessDenied):
                disque._run(disque._core.command(["QPEEK", self._prefix + private, 1], repeatable=True))
                name = private
            self._names[queue] = name

    def routing_key(self, queue: str) -> str | None:
        """The key that tells publishers of this queue's private one, if it has any."""
        name = self._names.get(queue, queue)
        return None if name == queue else PRIVATE_KEY + name

    def server_names(self, queue: str) -> list[str]:
        """The full names of the server's queues that hold the messages of any of Kombu's."""
        return [self._prefix + name for name in dict.fromkeys([queue, self._names.get(queue, queue)])]

    def consume(self, queue: str, threads: Threads, wakeup: Wakeup) -> None:
        self._consumed.update(dict.fromkeys(self.server_names(queue), queue))
        threads.start("control", lambda disque: self._listen(disque, threads, wakeup))

    def cancel(self, queue: str) -> None:
        for name in self.server_names(queue):
            self._consumed.pop(name, None)

    def deliver(self, consumer: Callable[[Message, str], None]) -> bool:
        """Pass the next command to `consumer`, with its queue. Return whether there was one, or raise an outage."""
        while self.waiting:
            job = self.waiting.popleft()
            try:
                message = _messages.decode(job)
            except ValueError as error:
                log.error("job %s of %s is dropped: %s", job.id, job.queue, error)
                continue
            if queue := self._consumed.get(job.queue):
                consumer(message, queue)
                return True
        if (outage := self._error) and self._consumed:
            self._error = None
            raise outage
        return False

    def _listen(self, disque: Disque, threads: Threads, wakeup: Wakeup) -> None:
        fetcher = Fetcher(disque, admit=lambda _: True, unwatch=lambda _: None, on_failover=self._on_failover)
        while not threads.closed.is_set():
            try:
                self._receive(fetcher, disque, threads, wakeup)
                self._error = None
            except (ConnectionFailed, DisqueError) as error:
                self._error = error
                wakeup.set()
                self._on_failover()
                time.sleep(RETRY_PAUSE)
        # These commands are for the next connection.
        if ids := fetcher.cancel():
            with suppress(DisqueError):
                disque.enqueue(*ids)

    def _receive(self, fetcher: Fetcher, disque: Disque, threads: Threads, wakeup: Wakeup) -> None:
        if not (fetcher.is_waiting() or fetcher.jobs):
            queues = list(self._consumed)
            if not queues or len(self.waiting) >= MOST_WAITING:
                return time.sleep(PAUSE)
            fetcher.ask(queues, BATCH)
        fetcher.read(PAUSE)
        if not threads.closed.is_set() and (jobs := list(fetcher.jobs)):
            fetcher.jobs.clear()
            self.waiting.extend(jobs)
            wakeup.set()
            disque.ack(*(job.id for job in jobs))
