"""A broker for Celery, as a transport of Kombu: `broker_url = "disque://queue-1:7711,queue-2:7711"`.

A message is a job. Countdown and ETA are the job's delay, so that no worker holds tasks for later. The lease of what a worker
has is renewed by a thread, so there is no visibility time-out to choose: a worker that dies loses its tasks after `retry` seconds.

Bindings live in the processes that declare them. Those of passing queues (replies, events, remote control) are needed by others:
whoever consumes such a queue says so again and again in the queue `kombu.bindings/EXCHANGE` of every node, where publishers look.
"""

from __future__ import annotations

import logging
import select
import socket
import threading
import time
from datetime import datetime, timezone
from queue import Empty
from typing import Any

import redis
from kombu.transport import virtual
from kombu.utils import json

from . import _celery_settings, _fork, _urls
from ._core import ConnectionFailed, Link, _job
from .client import Disque
from .errors import DisqueError, NotEnoughCopies, OutOfMemory, QueueFull, QueuePaused, Refused, ReplyLost, Unreachable
from .jobs import Job

log = logging.getLogger("disque.celery")

#: How long a worker waits in one GETJOB, and so how late it notices a queue that is added.
WAIT_MS = 5000
#: Most messages that are fetched at once.
BATCH = 100
#: How often bindings are told again, and when they count as gone.
TELL_EVERY = 15.0
FORGET_AFTER = 45.0
#: How long a publisher believes what it has read of them.
FRESH = 1.0

Binding = tuple[str, "str | None", str]


class QoS(virtual.QoS):
    """Messages under way; the server keeps them, so that little is to be done here."""

    def ack(self, delivery_tag: str) -> None:
        self.channel.end(delivery_tag)
        super().ack(delivery_tag)

    def reject(self, delivery_tag: str, requeue: bool = False) -> None:
        if requeue:
            self.channel.give_back(delivery_tag, failed=True)
        else:
            self.channel.end(delivery_tag)
        super().ack(delivery_tag)


class Channel(virtual.Channel):
    """Queues, and one connection that waits for messages."""

    QoS = QoS
    supports_fanout = True
    body_encoding = None

    #: Options: after how many seconds a dead worker's tasks go to another, how long a message lives at most, and how many nodes
    #: keep it.
    retry: float = 60
    ttl: float = 30 * 86_400
    replicate: int | None = None
    from_transport_options = (*virtual.Channel.from_transport_options, "retry", "ttl", "replicate")

    def __init__(self, connection: Transport, **options: Any) -> None:
        super().__init__(connection, **options)
        self.disque = connection.disque
        self.passing: set[str] = set()
        self.unacked_queues: set[str] = set()
        self.link: Link | None = None
        self.first = 0

    # --- publishing -------------------------------------------------------------------------------------------------

    def _put(self, queue: str, message: dict[str, Any], **_: Any) -> None:
        headers = message.get("headers") or {}
        expiration = message["properties"].get("expiration")
        ttl = float(expiration) / 1000 if expiration else self.ttl
        self.disque.add(
            queue,
            json.dumps(message),
            # 0 is served first, as with Redis.
            priority=-self._get_message_priority(message) or None,
            delay=_seconds_until(headers.get("eta")),
            retry=self.retry,
            ttl=max(ttl, 1) + (_seconds_until(headers.get("eta")) or 0),
            replicate=self.replicate,
        )

    def _put_fanout(self, exchange: str, message: dict[str, Any], routing_key: str, **_: Any) -> None:
        for queue in {queue for _, _, queue in self.get_table(exchange)}:
            self.disque.add(queue, json.dumps(message), ttl=FORGET_AFTER, retry=0, replicate=1)

    # --- bindings ---------------------------------------------------------------------------------------------------

    def _new_queue(self, queue: str, auto_delete: bool = False, durable: bool = True, **_: Any) -> None:
        if auto_delete or not durable:
            self.passing.add(queue)

    def _queue_bind(self, exchange: str, routing_key: str, pattern: str | None, queue: str) -> None:
        if queue in self.passing:
            self.connection.bindings.tell(exchange, (routing_key, pattern, queue))

    def get_table(self, exchange: str) -> list[Binding]:
        table: list[Binding] = super().get_table(exchange)
        if self.state.exchanges[exchange]["type"] != "direct":
            table = list({*map(tuple, table), *self.connection.bindings.of(exchange, FRESH)})
        return table

    def _lookup(self, exchange: str, routing_key: str, default: str | None = None) -> list[str]:
        queues = list(super()._lookup(exchange, routing_key, default))
        if queues or not exchange:
            return queues
        # A reply: whoever waits for it has just said so.
        return list({queue for key, _, queue in self.connection.bindings.of(exchange, 0) if key == routing_key})

    def _delete(self, queue: str, *_: Any, **__: Any) -> None:
        if queue in self.passing:
            self.connection.bindings.forget(queue)
            self.passing.discard(queue)
        self._purge(queue)

    # --- consuming --------------------------------------------------------------------------------------------------

    def basic_consume(self, queue: str, no_ack: bool, *arguments: Any, **options: Any) -> Any:
        if no_ack:
            self.unacked_queues.add(queue)
        return super().basic_consume(queue, no_ack, *arguments, **options)

    def _message(self, job: Job) -> tuple[dict[str, Any], str]:
        """The message of a job, and its queue."""
        message = json.loads(job.body)
        queue = job.queue
        message["properties"]["delivery_tag"] = job.id
        if job.attempt > 1:
            message["properties"].setdefault("delivery_info", {})["redelivered"] = True
        if queue in self.unacked_queues:
            self.disque.ack(job.id)
        else:
            self.connection.leases.hold(job.id, self.retry)
        return message, queue

    def _get(self, queue: str, timeout: float | None = None) -> dict[str, Any]:
        for job in self.disque.fetch(queue, timeout=0):
            return self._message(job)[0]
        raise Empty

    def ask(self, most: int) -> int | None:
        """Waits for up to `most` messages, if any may come; the socket on which they will."""
        if self.link is None:
            room = self.qos.can_consume_max_estimate() if self.qos.can_consume() else 0
            if room == 0 or not self._active_queues:
                return None
            names = list(dict.fromkeys(self._active_queues))
            # The server takes the first queue that has a job: each queue is the first in turn.
            self.first = (self.first + 1) % len(names)
            names = names[self.first :] + names[: self.first]
            link = self.disque._run(self.disque._core._link())
            count = min(room or most, most)
            link.connection.send_command("GETJOB", "TIMEOUT", WAIT_MS, "COUNT", count, "WITHCOUNTERS", "FROM", *names)
            self.link = link
        return self.link.connection._sock.fileno()

    def take(self) -> int:
        """Hands over what has come; how many messages."""
        link, self.link = self.link, None
        if link is None:
            return 0
        try:
            rows = link.connection.read_response()
        except redis.ResponseError as error:
            link.connection.disconnect()
            # As LEAVING or LOADING: the next connection is to another node.
            raise ConnectionFailed(str(error)) from None
        except (redis.RedisError, OSError) as error:
            link.connection.disconnect()
            raise ConnectionFailed(str(error)) from None
        self.disque._core._give_back(link)
        jobs = [_job(row) for row in rows or []]
        for job in jobs:
            self.connection._deliver(*self._message(job))
        return len(jobs)

    def end(self, id: str) -> None:
        """A message is done."""
        self.connection.leases.drop(id)
        self.disque.ack(id)

    def give_back(self, id: str, *, failed: bool) -> None:
        """A message is for somebody else. One that did not fail does not count as a try."""
        self.connection.leases.drop(id)
        self.disque.nack(id) if failed else self.disque.enqueue(id)

    def _restore(self, message: Any) -> None:
        self.give_back(message.delivery_tag, failed=False)

    def _restore_at_beginning(self, message: Any) -> None:
        self._restore(message)

    def _size(self, queue: str) -> int:
        return self.disque.length(queue)

    def _purge(self, queue: str) -> int:
        """Ends what waits; what is delayed stays."""
        count = 0
        while jobs := self.disque.fetch(queue, count=1000, timeout=0):
            count += self.disque.ack(*(job.id for job in jobs))
        return count

    def close(self) -> None:
        link, self.link = self.link, None
        if link is not None:
            # Jobs that the server has not sent yet go back to their queues by themselves.
            try:
                if select.select([link.connection._sock], [], [], 0)[0]:
                    jobs = [_job(row) for row in link.connection.read_response() or []]
                    self.disque.enqueue(*(job.id for job in jobs))
            except (redis.RedisError, OSError, ValueError, DisqueError) as error:
                log.debug("what has just come is left to its lease: %s", error)
            link.connection.disconnect()
        super().close()


class Leases:
    """Renews the leases of messages under way, on a thread: a task may keep its process busy for long."""

    def __init__(self, transport: Transport) -> None:
        self.transport = transport
        self.due: dict[str, tuple[float, float]] = {}

    def hold(self, id: str, retry: float) -> None:
        self.due[id] = (time.monotonic() + retry / 3, retry / 3)
        self.transport.need_thread()

    def drop(self, id: str) -> None:
        self.due.pop(id, None)

    def renew(self) -> None:
        now = time.monotonic()
        for id, (due, pause) in list(self.due.items()):
            if due <= now:
                try:
                    self.transport.disque.working(id)
                except Refused as error:
                    # One task that was cancelled must not cost all others their leases.
                    log.warning("the lease of task %s was not renewed: %s", id, error)
                if id in self.due:
                    self.due[id] = (now + pause, pause)


class Bindings:
    """Bindings of passing queues, which other processes must know."""

    def __init__(self, transport: Transport) -> None:
        self.transport = transport
        self.told: dict[tuple[str, Binding], list[str]] = {}
        self.read: dict[str, tuple[float, set[Binding]]] = {}
        self.next = 0.0

    def tell(self, exchange: str, binding: Binding) -> None:
        self._tell(exchange, binding)
        self.transport.need_thread()

    def _tell(self, exchange: str, binding: Binding) -> None:
        body = json.dumps([time.time(), *binding])
        before = self.told.pop((exchange, binding), [])
        ids = []
        for node in self._nodes():
            try:
                ids.append(node.add(_place(exchange), body, ttl=FORGET_AFTER, retry=0, replicate=1))
                if before:
                    node.delete(*before)
            finally:
                node.close()
        self.told[exchange, binding] = ids

    def _nodes(self) -> list[Disque]:
        """A client for each node, which goes to no other."""
        core = self.transport.disque._core
        known = [node.address for node in core.known if node.priority < 100] or core.seeds[:1]
        return [Disque([address], rounds=1) for address in known]

    def tell_again(self) -> None:
        if time.monotonic() < self.next:
            return
        self.next = time.monotonic() + TELL_EVERY
        for exchange, binding in list(self.told):
            self._tell(exchange, binding)

    def forget(self, queue: str) -> None:
        for key in [key for key in self.told if key[1][2] == queue]:
            ids = self.told.pop(key, [])
            for node in self._nodes():
                with node:
                    node.delete(*ids)

    def of(self, exchange: str, max_age: float) -> set[Binding]:
        """What others have told lately."""
        at, bindings = self.read.get(exchange, (0.0, set()))
        now = time.monotonic()
        if now - at > max_age:
            rows = self.transport.disque.command("QPEEK", _place(exchange), 1000) or []
            told = [json.loads(body) for _, _, body in rows]
            bindings = {(key, pattern, queue) for _, key, pattern, queue in told}
            self.read[exchange] = (now, bindings)
        return bindings


class Transport(virtual.Transport):
    """What Kombu looks for."""

    Channel = Channel
    can_parse_url = True
    default_port = 7711
    driver_type = "disque"
    driver_name = "disque-client"
    polling_interval = None

    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset(["direct", "topic", "fanout"])
    )

    #: Whatever ends a consumer, which then connects again.
    connection_errors = (*virtual.Transport.connection_errors, ConnectionFailed, Unreachable, ReplyLost, redis.RedisError, OSError)
    #: What publishing may repeat by itself. A lost reply is not among them: the task may have been sent.
    recoverable_connection_errors = (ConnectionFailed, Unreachable)
    channel_errors = (*virtual.Transport.channel_errors, NotEnoughCopies, OutOfMemory, QueueFull, QueuePaused)
    recoverable_channel_errors = ()

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        self.url = client.hostname or "localhost"
        self._seeds = _celery_settings.broker_seeds(client)
        _celery_settings.redact_broker_info(client)
        self.disque = Disque(self._seeds, rounds=2)
        self.leases = Leases(self)
        self.bindings = Bindings(self)
        self._closed = threading.Event()
        self._thread: threading.Thread | None = None
        _fork.reset_in_child(self)

    def _after_fork(self) -> None:
        # The event contains a lock, which the lease thread may have held at the fork.
        was_closed, self._closed = self._closed.is_set(), threading.Event()
        if was_closed:
            self._closed.set()
        self._thread = None
        # The parent's messages and binding records must not be renewed, requeued or deleted from here.
        self.leases.due.clear()
        self.bindings.told = {key: [] for key in self.bindings.told}
        for channel in self.channels:
            channel.link = None
            if channel._qos is not None:
                channel._qos._delivered.clear()
                channel._qos._dirty.clear()

    def establish_connection(self) -> Any:
        self._closed.clear()
        self.disque = Disque(self._seeds, rounds=2)
        self.disque.command("PING")
        return super().establish_connection()

    def verify_connection(self, connection: Any) -> bool:
        return not self._closed.is_set()

    def as_uri(self, uri: str | None, include_password: bool = False, mask: str = "**") -> str:
        uri = uri or self.url
        return uri if include_password or not ("://" in uri or "@" in uri) else _urls.redact(uri, mask)

    def driver_version(self) -> str:
        return redis.__version__

    def close_connection(self, connection: Any) -> None:
        super().close_connection(connection)
        self._closed.set()
        self.disque.close()

    def need_thread(self) -> None:
        if self._thread is None or not self._thread.is_alive():
            self._thread = threading.Thread(target=self._keep, name="disque-leases", daemon=True)
            self._thread.start()

    def _keep(self) -> None:
        while not self._closed.wait(0.5):
            try:
                self.leases.renew()
                self.bindings.tell_again()
            except DisqueError as error:
                log.warning("leases cannot be renewed at the moment: %s", error)

    def _waiting(self, most: int) -> dict[int, Channel]:
        asked = ((channel.ask(most), channel) for channel in list(self.channels))
        return {fd: channel for fd, channel in asked if fd is not None}

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:
        until = None if timeout is None else time.monotonic() + timeout
        while True:
            # Callers count on one message for each call, as with Redis.
            waiting = self._waiting(1)
            left = WAIT_MS / 1000 if until is None else max(0.0, until - time.monotonic())
            ready = select.select(list(waiting), [], [], left)[0]
            if sum(waiting[fd].take() for fd in ready):
                return
            if until is not None and time.monotonic() >= until:
                raise socket.timeout()

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        known: dict[int, Channel] = {}

        def take(fd: int) -> None:
            # Some loops tell of a socket once more when it has been read.
            if (channel := known.get(fd)) and channel.link and select.select([fd], [], [], 0)[0]:
                channel.take()

        def before_waiting() -> None:
            waiting = self._waiting(BATCH)
            for fd in [fd for fd in known if fd not in waiting]:
                loop.remove_reader(fd)
                del known[fd]
            for fd, channel in waiting.items():
                if known.get(fd) is not channel:
                    known[fd] = channel
                    loop.add_reader(fd, take, fd)

        loop.on_tick.add(before_waiting)


def _place(exchange: str) -> str:
    return f"kombu.bindings/{exchange}"


def _seconds_until(eta: str | None) -> float | None:
    if not eta:
        return None
    at = datetime.fromisoformat(eta.replace("Z", "+00:00"))
    left = (at if at.tzinfo else at.replace(tzinfo=timezone.utc)).timestamp() - time.time()
    return left if left > 0.001 else None
