"""A broker for Celery, as a transport of Kombu: `broker_url = "disque://queue-1:7711,queue-2:7711"`.

A message is a job. Countdown and ETA are the job's delay, so that no worker holds tasks for later. The lease of what a worker
has is renewed by a thread, so there is no visibility time-out to choose: a worker that dies loses its tasks after `retry` seconds.
"""

from __future__ import annotations

import re
import selectors
import socket
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property
from queue import Empty
from typing import Any

import redis
from amqp import RecoverableConnectionError
from kombu import Producer
from kombu.transport import virtual
from kombu.transport.virtual.exchange import TopicExchange
from kombu.utils import json
from kombu.utils.scheduling import cycle_by_name, priority_cycle

from ._celery import _messages as _celery_messages, _queues as _celery_queues, _settings as _celery_settings
from ._client._options import AddOptions
from ._connection import _fork, _urls
from ._celery._bindings import FORGET_AFTER, FRESH, Bindings, Route
from ._celery._cluster import log, open_client, replication_timeout
from ._celery._control import ControlQueues, private_queues
from ._celery_errors import operational_errors
from ._celery._fetcher import WAIT, Fetcher
from ._celery._leases import Leases, is_shutting_down, pooled_tasks, running_tasks, survivors
from ._celery._messages import Message, Revocations
from ._celery._started import StartedTasks
from ._celery._threads import Threads
from ._celery._wakeup import Wakeup
from ._connection._pool import process_name
from ._connection._protocol import ConnectionFailed
from .client import Disque
from .errors import OUTAGES, AccessDenied, DisqueError, Leaving, Loading, NotEnoughCopies, OutOfMemory, QueueFull, QueuePaused, Refused, ReplyLost, Unreachable
from .jobs import Job

#: Most messages that are fetched at once.
BATCH = 100
#: Seconds after which the rest of a batch waits for the next iteration of the event loop.
TIME_SLICE = 0.01
#: Kombu's `delivery_mode` of a message that need not be stored.
TRANSIENT = 1

_to_pattern = TopicExchange(None).key_to_pattern


class QoS(virtual.QoS):
    """Messages under way; the server keeps them, so that little is to be done here."""

    def ack(self, delivery_tag: str) -> None:
        # Even if the server is not reached, the message must not count against the prefetch limit.
        super().ack(delivery_tag)
        if delivery_tag in self.channel.started.early_acks:
            self.channel.started.early_acks.discard(delivery_tag)
        else:
            self.channel.finish(delivery_tag)

    def forget(self, delivery_tag: str) -> None:
        """Frees the message's place in the prefetch limit, and tells the server nothing."""
        super().ack(delivery_tag)

    def reject(self, delivery_tag: str, requeue: bool = False) -> None:
        super().ack(delivery_tag)
        if requeue:
            # With `task_reject_on_worker_lost`, Celery also rejects the tasks that a shutdown has interrupted.
            self.channel.give_back(delivery_tag, failed=not is_shutting_down())
        else:
            self.channel.finish(delivery_tag)

    def restore_unacked(self) -> list[Any]:
        self._flush()
        ids = [id for id in self._delivered if id not in self.channel.started.early_acks]
        self._delivered.clear()
        # Celery closes its connection after an outage, and lets its tasks go on.
        running = {} if is_shutting_down() else running_tasks()
        for id in running.keys() & ids:
            survivors.renew(id, self.channel.leases.take(id), self.channel.disque, running[id])
        self.channel.put_back([id for id in ids if id not in running])
        return []


class Channel(virtual.Channel):
    """Queues, and one connection that waits for messages."""

    QoS = QoS
    supports_fanout = True
    body_encoding = None

    #: Options: after how many seconds a dead worker's tasks go to another, how long a message lives at most, how many nodes
    #: keep it, and what the names of all queues begin with.
    retry: float = 60
    ttl: float | None = None
    replicate: int | None = None
    global_keyprefix = ""
    #: As with Redis: `round_robin`, `priority` or `sorted`.
    queue_order_strategy = "round_robin"
    from_transport_options = (
        *virtual.Channel.from_transport_options, "retry", "ttl", "replicate", "global_keyprefix", "queue_order_strategy"
    )

    def __init__(self, connection: Transport, **options: Any) -> None:
        super().__init__(connection, **options)
        for name in ("retry", "ttl"):
            if getattr(self, name) is None:
                setattr(self, name, getattr(type(self), name))
        # Celery acknowledges running tasks on their channel even after it has closed, when `connection` is gone.
        self.disque = connection.disque
        self.leases = connection.leases
        self.started = StartedTasks(self.disque, self.leases, self.retry)
        self.control = connection.control
        self.kombu_connection = connection.client
        self._open_client = connection._open_client
        self.prefix = self.global_keyprefix or ""
        self.fetcher = Fetcher(self.disque, self._admit, connection.unwatch, connection.bindings.announce_soon)
        self.revocations = Revocations(self.disque, self.prefix, self.ttl)
        self.unacked_queues: set[str] = set()
        self._refusals: dict[str, str] = {}
        self._order = cycle_by_name(self.queue_order_strategy or "round_robin")()

    @property
    def _transport(self) -> Transport:
        """Raises on a closed channel, so that Kombu replaces it. A producer keeps one if its retries end in an outage."""
        transport: Transport | None = self.connection
        if transport is None:
            raise RecoverableConnectionError("channel disconnected")
        return transport

    @cached_property
    def _client_after_close(self) -> Disque:
        """A producer may go on with a closed channel. Its transport's client would then connect for each message."""
        return self._open_client()

    @property
    def state(self) -> Any:
        return self._transport.state

    # --- publishing -------------------------------------------------------------------------------------------------

    @operational_errors()
    def basic_publish(self, message: Message, exchange: str, routing_key: str, **_: Any) -> None:
        with self.disque._core.deadline_of_add(replication_timeout(self.disque)):
            self._publish(message, exchange, routing_key)
        # Only now, because workers would go on starting the tasks while many revocations are recorded.
        if exchange and exchange.endswith(".pidbox") and not exchange.startswith("reply."):
            self.revocations.record(message)

    def _publish(self, message: Message, exchange: str, routing_key: str) -> None:
        self._inplace_augment_message(message, exchange, routing_key)
        if not exchange:
            return self._put(routing_key, message)
        kind = self.typeof(exchange).type
        queues = self._route(exchange, routing_key, 0 if kind == "fanout" else FRESH)
        # Events are frequent and often have no listener, so they do not look again.
        if not queues and (kind != "topic" or message["properties"].get("delivery_mode") != TRANSIENT):
            queues = self._route(exchange, routing_key, 0)
        if not queues and self.deadletter_queue:
            queues = {self.deadletter_queue: []}
        # A broadcast is for the workers that are running, which may be none.
        if not queues and kind != "fanout" and _celery_messages.is_celery_task(message):
            remedy = "name a queue, or declare one with this binding in task_queues"
            raise Refused(f"NOROUTE no queue is bound to exchange {exchange!r} for routing key {routing_key!r}: {remedy}", "NOROUTE")
        if not queues and "task" in (headers := message.get("headers") or {}):
            text = "task %s[%s] is dropped: no queue is bound to exchange %r for routing key %r"
            log.warning(text, headers["task"], headers.get("id"), exchange, routing_key)
        for queue, routes in queues.items():
            self._put_routed(queue, routes, message)

    def _put_routed(self, queue: str, routes: list[Route], message: Message) -> None:
        ttl = routes[-1].ttl if routes else None
        if names := private_queues(routes):
            with suppress(AccessDenied):
                for name in names:
                    # No later worker empties a private queue.
                    self._put(name, message, ttl=ttl or FORGET_AFTER)
                return
        self._put(queue, message, ttl=ttl)

    def _put(self, queue: str, message: Message, ttl: float | None = None, **_: Any) -> None:
        """`ttl` is that of a transient queue. Its messages have one copy, and expire before they could be delivered again."""
        retry, replicate = (ttl + 1, 1) if ttl else (self.retry, self.replicate)
        expiration = message["properties"].get("expiration")
        # A task that has expired must still reach a worker, which marks it as revoked.
        if expiration and not _celery_messages.is_task(message):
            ttl = float(expiration) / 1000
        delay = _celery_messages.seconds_until_eta(message)
        disque = self.disque if self.connection else self._client_after_close
        if ttl is None:
            ttl = self.ttl
        options: AddOptions = {
            # 0 is served first, as with Redis.
            "priority": -self._get_message_priority(message) or None,
            "delay": delay,
            "retry": retry,
            "ttl": None if ttl is None else max(ttl, 1) + (delay or 0),
            "replicate": replicate,
        }
        # A task gets a generated key. After a lost reply, Kombu would publish it again, and it would run twice.
        label = "" if _celery_messages.is_task(message) else None
        disque._run(disque._core.add(self.prefix + queue, json.dumps(message), replication_timeout(self.disque), options, label))

    # --- bindings ---------------------------------------------------------------------------------------------------

    def prepare_queue_arguments(self, arguments: Any, expires: float | None = None, message_ttl: float | None = None, **_: Any) -> Any:
        return {**arguments, "x-disque-ttl": expires or message_ttl} if expires or message_ttl else arguments

    def _new_queue(self, queue: str, auto_delete: bool = False, durable: bool = True, arguments: Any = None, **options: Any) -> None:
        if auto_delete or not durable:
            ttl = (arguments or {}).get("x-disque-ttl")
            self._transport.transient[queue] = ttl and max(ttl, FORGET_AFTER)

    def _binding(self, exchange: str, routing_key: str, queue: str) -> Route:
        kind = self.typeof(exchange).type
        key = (kind == "fanout" and self.control.routing_key(queue)) or routing_key or ""
        return Route(exchange, kind, key, queue, self._transport.transient.get(queue))

    @operational_errors()
    def _queue_bind(self, exchange: str, routing_key: str, pattern: str | None, queue: str) -> None:
        try:
            if queue in self._transport.transient and self.typeof(exchange).type == "fanout":
                self.control.note_binding(queue, exchange, self.disque)
            route = self._binding(exchange, routing_key, queue)
            if queue in self._transport.transient:
                self._transport.bindings.add_transient(route)
                self._transport.need_threads()
            else:
                self._transport.bindings.add_durable(route)
        except BaseException:
            # Otherwise Kombu would skip the next attempt.
            super().queue_unbind(queue, exchange, routing_key)
            raise

    def queue_unbind(self, queue: str, exchange: str | None = None, routing_key: str = "", *arguments: Any, **options: Any) -> None:
        exchange = exchange or "amq.direct"
        super().queue_unbind(queue, exchange, routing_key, *arguments, **options)
        self._transport.bindings.remove(self._binding(exchange, routing_key, queue))

    def _route(self, exchange: str, routing_key: str, max_age: float) -> dict[str, list[Route]]:
        """The queues that get a message, each with its routes. The publisher need not have declared the exchange."""
        local = [self._binding(exchange, key, queue) for key, _, queue in self.state.exchanges.get(exchange, {}).get("table", [])]
        is_fanout = self.typeof(exchange).type == "fanout"
        queues: dict[str, list[Route]] = {}
        for route in (*local, *self._transport.bindings.of(exchange, max_age)):
            if is_fanout or _matches(route, routing_key or ""):
                queues.setdefault(route.queue, []).append(route)
        return queues

    def _delete(self, queue: str, exchange: str, routing_key: str, *_: Any, keep_messages: bool = False, **__: Any) -> None:
        self._transport.bindings.remove(self._binding(exchange, routing_key, queue))
        table = self.state.exchanges.get(exchange, {}).get("table", [])
        table[:] = [row for row in table if (row[0], row[2]) != (routing_key, queue)]
        if keep_messages:
            return
        try:
            # The messages of a transient queue expire, so it is not worth a scan of all nodes.
            self._discard_waiting(queue) if self._transport.transient.get(queue) else self._purge(queue)
        except Refused as error:
            # Kombu deletes transient queues by itself, which must work while a node is down.
            if error.code != "PARTIAL" or queue not in self._transport.transient:
                raise
            log.warning("messages of the deleted queue %r may remain: %s", queue, error)

    @operational_errors()
    def queue_declare(self, queue: str | None = None, passive: bool = False, **options: Any) -> Any:
        reply = super().queue_declare(queue, passive, **options)
        # A passive declaration asks for the count, which `_size` takes from one node for a transient queue.
        if passive and reply.queue in self._transport.transient:
            names = self.control.server_names(reply.queue)
            return reply._replace(message_count=sum(_celery_queues.length(self.disque, name) for name in names))
        return reply

    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **options: Any) -> None:
        if if_empty and not all(_celery_queues.is_empty(self.disque, name) for name in self.control.server_names(queue)):
            return
        # With `if_empty`, a message that has arrived since the check must survive too.
        super().queue_delete(queue, if_unused, keep_messages=if_empty, **options)
        if queue not in self.state.queue_index:
            self._transport.transient.pop(queue, None)

    # --- consuming --------------------------------------------------------------------------------------------------

    def basic_consume(self, queue: str, no_ack: bool, *arguments: Any, **options: Any) -> Any:
        self.unacked_queues.add(queue) if no_ack else self.unacked_queues.discard(queue)
        reply = super().basic_consume(queue, no_ack, *arguments, **options)
        if queue in self.control:
            self._active_queues.remove(queue)
            self.control.consume(queue, self._transport.threads, self._transport.wakeup)
        return reply

    def basic_cancel(self, consumer_tag: str) -> None:
        if consumer_tag in self._consumers:
            self.control.cancel(self._tag_to_queue[consumer_tag])
            super().basic_cancel(consumer_tag)
            self.put_back(self.fetcher.cancel())

    def basic_get(self, queue: str, no_ack: bool = False, **options: Any) -> Any:
        message = super().basic_get(queue, no_ack, **options)
        if message is not None and no_ack:
            self.end(message.delivery_tag)
        return message

    def _admit(self, job: Job) -> bool:
        """Renewal starts at once, because the task before this one may block the event loop."""
        # If a lease ran out while this worker had the task, one acknowledgement settles both deliveries.
        if survivors.absorb(job):
            return False
        if lease := self.leases.held.get(job.id):
            lease.redelivered(job)
            return False
        self.leases.hold(job, self.retry)
        self._transport.need_threads()
        return True

    def _accept(self, job: Job, no_ack: bool = False) -> Message | None:
        """The message of a job. A job that has none becomes a dead letter."""
        try:
            message = _celery_messages.decode(job)
            if message["properties"].get("body_encoding"):
                self.Message(message, channel=self)
        except Exception as error:
            log.error("job %s of %s is dead-lettered: %s", job.id, job.queue, error)
            self._dead_letter(job.id, str(error))
            return None
        if no_ack:
            self.end(job.id)
        self.revocations.apply(job, message)
        return message

    def _get(self, queue: str, timeout: float | None = None) -> Message:
        while jobs := self._transport.disque.fetch(*self.control.server_names(queue), timeout=0):
            if self._admit(jobs[0]) and (message := self._accept(jobs[0])):
                return message
        raise Empty

    def ask(self, most: int) -> None:
        """Requests up to `most` messages, unless a request is open or the prefetch limit is reached."""
        # In an outage this would end the connection, and the commands in its memory would be lost.
        if self.control.waiting:
            return
        if self._active_queues and not self.fetcher.is_waiting() and not self.fetcher.jobs and self.qos.can_consume():
            room = self.qos.can_consume_max_estimate()
            queues = self._ordered_queues()
            # Within one GETJOB, queues take turns.
            is_strict = len(queues) > 1 and isinstance(self._order, priority_cycle)
            self.fetcher.ask([self.prefix + queue for queue in queues], 1 if is_strict else min(room or most, most))

    def _ordered_queues(self) -> list[str]:
        """The server takes the first queue that has a job."""
        active = dict.fromkeys(self._active_queues)
        if active.keys() != set(self._order.items):
            self._order.update(list(active))
        queues = list(self._order.consume(len(active)))
        self._order.rotate(queues[0])
        return queues

    def deliver(self) -> bool:
        """Hands the next fetched message to its consumer; whether there was one."""
        while self.fetcher.jobs:
            job = self.fetcher.jobs.popleft()
            queue = job.queue.removeprefix(self.prefix)
            if message := self._accept(job, queue in self.unacked_queues):
                self._transport._deliver(message, queue)
                return True
        return False

    def end(self, id: str) -> None:
        """A message is done."""
        self.leases.held.pop(id, None)
        self.disque.ack(id)

    def note_refusal(self, id: str, reason: str) -> None:
        """The worker cannot run this message, so `finish` is to dead-letter it."""
        self._refusals[id] = reason

    def finish(self, id: str) -> None:
        """`end` for a message that its consumer has got. After an outage it would run again, so a thread keeps trying."""
        survivors.release(id)
        if reason := self._refusals.pop(id, None):
            return self._dead_letter(id, reason)
        try:
            self.end(id)
        except OUTAGES:
            survivors.settle(id, self.disque)
            raise

    def _dead_letter(self, id: str, reason: str) -> None:
        self.leases.release([id])
        self.disque.nack(id, dead=True, reason=reason)

    def give_back(self, *ids: str, failed: bool) -> None:
        """Messages are for somebody else. One that did not fail does not count as a try."""
        self.leases.release(ids)
        survivors.release(*ids)
        self.disque.nack(*ids) if failed else self.disque.enqueue(*ids)

    def put_back(self, ids: list[str]) -> None:
        """`give_back` while closing, which must not fail. In an outage, a thread keeps trying."""
        leases = {id: lease for id in ids if (lease := self.leases.take(id))}
        # Before the attempt, during which a thread pool may finish some of them.
        pooled = pooled_tasks()
        try:
            self.give_back(*ids, failed=False)
        except OUTAGES as error:
            log.warning("%d messages wait until a node answers, or for their retry time: %s", len(ids), error)
            for id, lease in leases.items():
                if id not in pooled:
                    survivors.give_back(id, lease, self.disque, self.retry)
        except DisqueError as error:
            log.warning("%d messages wait for their retry time: %s", len(ids), error)

    def _restore(self, message: Any) -> None:
        self.give_back(message.delivery_tag, failed=False)

    def _size(self, queue: str) -> int:
        # Remote control and replies declare such queues all the time, and must not wait for a frozen node.
        if queue in self._transport.transient:
            return sum(_celery_queues.local_length(self.disque, name) for name in self.control.server_names(queue))
        return _celery_queues.length(self.disque, self.prefix + queue)

    def _purge(self, queue: str) -> int:
        """Ends the messages that no worker has, on all nodes."""
        # These names would be patterns to CANCEL.
        if not queue.endswith("*"):
            try:
                return sum(_celery_queues.purge(self.disque, name) for name in self.control.server_names(queue))
            except AccessDenied as error:
                log.warning("delayed messages of %s are not purged: %s", queue, error)
        return self._discard_waiting(queue)

    def _discard_waiting(self, queue: str) -> int:
        count = 0
        while jobs := self.disque.fetch(*self.control.server_names(queue), count=1000, timeout=0):
            count += self.disque.ack(*(job.id for job in jobs))
        return count

    def close(self) -> None:
        self.started.close()
        self.put_back(self.fetcher.cancel())
        super().close()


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

    #: What Celery's retry settings apply to. A task that fails with `ReplyLost` despite its resends may then be sent twice.
    #: Kombu's own errors are among them, since it reports a closed channel as one.
    recoverable_connection_errors = (
        *virtual.Transport.connection_errors, ConnectionFailed, Unreachable, ReplyLost, Leaving, Loading
    )
    #: Whatever ends a consumer, which then connects again.
    connection_errors = (*recoverable_connection_errors, redis.RedisError, OSError)
    channel_errors = (*virtual.Transport.channel_errors, NotEnoughCopies, OutOfMemory, QueueFull, QueuePaused)
    recoverable_channel_errors = ()

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        self.url = client.hostname or "localhost"
        self._seeds = _celery_settings.broker_seeds(client)
        _celery_settings.redact_broker_info(client)
        _celery_settings.keep_urls_whole_on_failover(client)
        self._options = client.transport_options
        self.disque = self._open_client()
        self.leases = Leases()
        self.bindings = Bindings(self.disque, client.transport_options.get("global_keyprefix") or "")
        #: The declared queues that disappear with their consumer, each with the TTL of its messages if it has one.
        self.transient: dict[str, float | None] = {}
        self.control = ControlQueues(client.transport_options.get("global_keyprefix") or "", self.bindings.announce_soon)
        self._closed = threading.Event()
        self.threads = Threads(self.disque, self._open_client, self._closed)
        self._wakeup: Wakeup | None = None
        self._loop: Any = None
        self._timer: Any = None
        _fork.reset_in_child(self)
        _extend_worker()

    def _open_client(self) -> Disque:
        options = self._options
        disque = open_client(self._seeds, options.get("socket_timeout"), options.get("socket_connect_timeout"))
        disque._core.pool.name = options.get("client_name") or process_name()
        return disque

    def _after_fork(self) -> None:
        # The event contains a lock, which the lease thread may have held at the fork.
        was_closed, self._closed = self._closed.is_set(), threading.Event()
        if was_closed:
            self._closed.set()
        self.threads = Threads(self.disque, self._open_client, self._closed)
        self.control.after_fork()
        self._loop = self._timer = self._wakeup = None
        self.disque._core.pool.name = self._options.get("client_name") or process_name()
        # The parent's messages and binding records must not be renewed, requeued or deleted from here.
        self.leases.after_fork()
        self.bindings.after_fork()
        for channel in self.channels:
            channel.fetcher.after_fork()
            if channel._qos is not None:
                channel._qos._delivered.clear()
                channel._qos._dirty.clear()

    @operational_errors()
    def establish_connection(self) -> Any:
        survivors.remind_pool()
        if self._closed.is_set():
            self._closed = threading.Event()
            self.disque = self.bindings.disque = self._open_client()
            self.threads = Threads(self.disque, self._open_client, self._closed)
        with self.disque._core.deadline_of_add(replication_timeout(self.disque)):
            self.disque._run(self.disque._core.command(["PING"], repeatable=True))
        return super().establish_connection()

    def verify_connection(self, connection: Any) -> bool:
        return not self._closed.is_set()

    def as_uri(self, uri: str | None, include_password: bool = False, mask: str = "**") -> str:
        uri = uri or self.url
        return uri if include_password or not ("://" in uri or "@" in uri) else _urls.redact(uri, mask)

    def driver_version(self) -> str:
        return redis.__version__

    def close_connection(self, connection: Any) -> None:
        try:
            super().close_connection(connection)
        finally:
            self._leave_event_loop()
            self._closed.set()
            self._wakeup = None
            self.disque.close()

    def need_threads(self) -> None:
        """Announcements have their own thread, since they also wait for nodes that do not answer."""
        self.threads.repeat("leases", self.leases.renew)
        self.threads.repeat("bindings", self.bindings.announce_if_due)

    @property
    def wakeup(self) -> Wakeup:
        """Signals messages that wait in memory. A connection that only publishes needs none."""
        self._wakeup = self._wakeup or Wakeup()
        return self._wakeup

    def _has_messages(self) -> bool:
        return bool(self.control.waiting) or any(channel.fetcher.jobs for channel in self.channels)

    def _deliver_next(self) -> bool:
        """Control commands come first, since they may revoke the next task."""
        return self.control.deliver(self._deliver) or sum(channel.deliver() for channel in list(self.channels)) > 0

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:
        until = time.monotonic() + (float("inf") if timeout is None else timeout)
        while True:
            # `select` cannot take descriptors above 1023.
            with selectors.DefaultSelector() as selector:
                for channel in list(self.channels):
                    # Callers count on one message for each call, as with Redis.
                    channel.ask(1)
                    if channel.fetcher.descriptor is not None:
                        selector.register(channel.fetcher.descriptor, selectors.EVENT_READ, channel.fetcher.read)
                if self._wakeup:
                    selector.register(self._wakeup.descriptor, selectors.EVENT_READ, self._wakeup.clear)
                ready = selector.select(0 if self._has_messages() else max(0, min(WAIT, until - time.monotonic())))
            for key, _ in ready:
                key.data()
            if self._deliver_next():
                return
            if time.monotonic() >= until:
                raise socket.timeout()

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        self._leave_event_loop()
        self._loop = loop
        loop.on_tick.add(self._on_tick)
        # The loop must wake up to notice a node that does not answer.
        self._timer = loop.call_repeatedly(WAIT, lambda: None)

    def _leave_event_loop(self) -> None:
        if self._loop:
            for channel in self.channels:
                self.unwatch(channel.fetcher.descriptor)
            self.unwatch(self.wakeup.descriptor)
            self._loop.on_tick.discard(self._on_tick)
            self._timer.cancel()
            self._loop = self._timer = None

    def unwatch(self, descriptor: int | None) -> None:
        reader = self._loop and self._loop.readers.get(descriptor)
        if reader and reader[0] == self._on_readable:
            self._loop.remove_reader(descriptor)

    def _on_tick(self) -> None:
        for channel in list(self.channels):
            channel.ask(BATCH)
            self._watch(channel.fetcher.descriptor, channel.fetcher.read)
        self._watch(self.wakeup.descriptor, self.wakeup.clear)
        # The rest of a batch has no event, and neither has a reply that was read at its deadline.
        if self._has_messages():
            self.wakeup.set()

    def _watch(self, descriptor: int | None, read: Callable[[], None]) -> None:
        if self._loop and descriptor is not None and self._loop.readers.get(descriptor) != (self._on_readable, (read,)):
            self._loop.add_reader(descriptor, self._on_readable, read)

    def _on_readable(self, read: Callable[[], None]) -> None:
        """The solo pool runs each task in here, and the loop can neither acknowledge it nor shut down meanwhile."""
        read()
        until = time.monotonic() + TIME_SLICE
        while not is_shutting_down() and self._deliver_next() and time.monotonic() < until:
            pass


def _extend_producer() -> None:
    """Lets a `Producer` that was built on a channel of ours find its connection after that channel has closed.

    Without the connection it cannot get a new channel, so it would fail for ever once its retries have ended in an outage.
    """
    find = Producer.connection.fget

    def connection(producer: Any) -> Any:
        found = find(producer)
        return producer._channel.kombu_connection if found is None and isinstance(producer._channel, Channel) else found

    Producer.connection = property(connection)


_extend_producer()


def _extend_worker() -> None:
    """Does nothing in a process that has not loaded Celery's worker."""
    if mingle := getattr(sys.modules.get("celery.worker.consumer.mingle"), "Mingle", None):
        from ._celery import _early_acks as _celery_early_acks, _refusals as _celery_refusals, _scheduled as _celery_scheduled

        _celery_early_acks.install()
        _celery_refusals.install()
        _celery_scheduled.install()
        # With mingle, a starting worker learns the revoked tasks from the others. Celery allows it by the name of the driver.
        mingle.compatible_transports = {*mingle.compatible_transports, Transport.driver_type}


def _matches(route: Route, routing_key: str) -> bool:
    if route.type == "topic":
        return bool(re.match(_to_pattern(route.key), routing_key))
    return route.type == "fanout" or route.key == routing_key
