"""Shares the bindings of Kombu's exchanges between processes.

A durable binding is `QBIND kombu.exchange/EXCHANGE TYPE/KEY/QUEUE`, so every node stores it. No job is added to that
topic, because the publisher does the routing.

A transient binding (replies, events, remote control) must disappear with its process. That process announces it
repeatedly, as a job with a short TTL in the queue `kombu.bindings/EXCHANGE` of each node. If a load balancer
keeps it from some nodes, it also renews `QBIND kombu.exchange/EXCHANGE TYPE/KEY/QUEUE/TTL WHERE "until = TIME"`,
which any reader deletes after that time.
"""

import json
import math
import time
from contextlib import suppress
from dataclasses import dataclass
from urllib.parse import quote, unquote

from .._connection._protocol import Word, to_text
from .._nodes import Address
from ..client import Disque
from ..errors import AccessDenied, DisqueError
from ._cluster import log

ANNOUNCE_EVERY = 5.0
SHARE_EVERY = 15.0
FORGET_AFTER = 45.0
#: Seconds for which a publisher may use the bindings that it has read.
FRESH = 1.0


@dataclass(frozen=True)
class Route:
    exchange: str
    type: str
    key: str
    queue: str
    #: The TTL of messages, if the queue has its own.
    ttl: float | None = None


class Bindings:
    def __init__(self, disque: Disque, prefix: str) -> None:
        self.disque = disque
        self._prefix = prefix
        #: This process's transient bindings, with the ID of the last announcement at each node.
        self._announced: dict[Route, dict[Address | None, str]] = {}
        #: When each of them was last stored with QBIND.
        self._shared: dict[Route, float] = {}
        self._cache: dict[str, tuple[float, list[Route]]] = {}
        self._next_announcement = time.monotonic() + ANNOUNCE_EVERY

    def after_fork(self) -> None:
        """The parent's announcements must not be deleted from here."""
        self._announced = {route: {} for route in self._announced}
        self._shared = {}

    def add_durable(self, route: Route) -> None:
        try:
            if route not in self._read_bound(route.exchange):
                self.disque.bind(self._topic(route.exchange), self._target(route))
        except AccessDenied as error:
            # Celery sends tasks for such a binding straight to the queue.
            if (route.type, route.key) != ("direct", route.queue):
                log.warning("other processes must declare the queue %s themselves: %s", route.queue, error)

    def add_transient(self, route: Route) -> None:
        """Waits for no node that is known to be silent. That one gets the announcement in the background."""
        self._announced.setdefault(route, {})
        topology = self.disque._core.pool.topology
        silent = {node.address for node in topology.nodes if 1 < node.priority < 100}
        nodes = [node for node in topology.members() if node not in silent] or [None]
        self._share(self.disque, route, sum(self._announce(self.disque, route, node) for node in nodes))
        if silent:
            self.announce_soon()

    def remove(self, route: Route) -> None:
        self._cache.pop(route.exchange, None)
        if (ids := self._announced.pop(route, None)) is None:
            with suppress(AccessDenied):
                self.disque.unbind(self._topic(route.exchange), self._target(route))
            return
        if self._shared.pop(route, None) is not None:
            with suppress(DisqueError):
                self.disque.unbind(self._topic(route.exchange), self._shared_target(route))
        for node, id in list(ids.items()):
            if not (node and self.disque._core.pool.topology.is_avoided(node)):
                with suppress(DisqueError):  # It expires anyway.
                    _command(self.disque, node, "DELJOB", id)

    def announce_soon(self) -> None:
        """A node may have restarted without its jobs."""
        self._next_announcement = 0

    def announce_if_due(self, disque: Disque) -> None:
        """Runs on a thread, which may have its own client."""
        if time.monotonic() < self._next_announcement:
            return
        self._next_announcement = time.monotonic() + ANNOUNCE_EVERY
        topology = disque._core.pool.topology
        if self._announced and len(topology.members(with_avoided=True)) < len(topology.nodes):
            with suppress(DisqueError):  # A node that was leaving or down may be back, without any announcement.
                disque._run(disque._core.command(["PING"], repeatable=True, refresh=True))
        nodes = topology.members(with_avoided=True)
        reached = sum(all(self._announce(disque, route, node) for route in list(self._announced)) for node in nodes)
        for route in list(self._announced):
            self._share(disque, route, reached)

    def of(self, exchange: str, max_age: float) -> list[Route]:
        read_at, routes = self._cache.get(exchange, (-math.inf, []))
        if time.monotonic() - read_at > max_age:
            routes = self._read_bound(exchange) + self._read_transient(exchange)
            self._cache[exchange] = time.monotonic(), routes
        return routes

    def _announce(self, disque: Disque, route: Route, node: Address | None) -> bool:
        # Workers of 0.13.0 read exactly four elements, and ignore the third.
        body = json.dumps([{"type": route.type, "ttl": route.ttl}, route.key, None, route.queue])
        options: list[Word] = ["TTL", int(FORGET_AFTER), "RETRY", 0, "REPLICATE", 1]
        try:
            id = to_text(_command(disque, node, "ADDJOB", self._announcements(route.exchange), body, 1000, *options))
            ids = self._announced.get(route)
            # If the binding was removed meanwhile, the new announcement is the outdated one.
            outdated = id if ids is None else ids.get(node)
            if ids is not None:
                ids[node] = id
            if outdated:
                _command(disque, node, "DELJOB", outdated)
        except AccessDenied:
            raise
        except DisqueError as error:
            log.debug("the binding of %s was not announced to %s: %s", route.queue, node or "the server", error)
            return False
        return True

    def _share(self, disque: Disque, route: Route, reached: int) -> None:
        topology = disque._core.pool.topology
        is_due = time.monotonic() - self._shared.get(route, -math.inf) >= SHARE_EVERY
        if is_due and topology.is_proxied and reached < len(topology.nodes):
            where = f"until = {round(time.time() + FORGET_AFTER)}"
            try:
                disque.bind(self._topic(route.exchange), self._shared_target(route), where=where)
                self._shared[route] = time.monotonic()
            except DisqueError as error:
                log.warning("only some nodes know the binding of %s: %s", route.queue, error)

    def _read_transient(self, exchange: str) -> list[Route]:
        routes = []
        words: list[Word] = ["QPEEK", self._announcements(exchange), 100_000]
        for _, _, body in self.disque._run(self.disque._core.command(words, repeatable=True, refresh=True)) or []:
            with suppress(ValueError, TypeError, KeyError):  # Somebody else has added a job there.
                about, key, _, queue = json.loads(body)
                routes.append(Route(exchange, about["type"], key, queue, about["ttl"]))
        return routes

    def _read_bound(self, exchange: str) -> list[Route]:
        try:
            bindings = self.disque.bindings(self._topic(exchange))
        except AccessDenied:
            return []
        routes = []
        for binding in bindings:
            parts = [unquote(part) for part in binding.queue.removeprefix(self._prefix).split("/")]
            with suppress(ValueError, DisqueError):
                if len(parts) == 3:
                    routes.append(Route(exchange, parts[0], parts[1], parts[2]))
                elif len(parts) == 4 and float((binding.where or "").partition("=")[2]) > time.time():
                    routes.append(Route(exchange, parts[0], parts[1], parts[2], float(parts[3]) or None))
                elif len(parts) == 4:
                    self.disque.unbind(binding.topic, binding.queue)
        return routes

    def _topic(self, exchange: str) -> str:
        return f"{self._prefix}kombu.exchange/{quote(exchange, safe='')}"

    def _target(self, route: Route) -> str:
        return self._prefix + "/".join(quote(part, safe="") for part in (route.type, route.key, route.queue))

    def _shared_target(self, route: Route) -> str:
        return f"{self._target(route)}/{route.ttl or 0}"

    def _announcements(self, exchange: str) -> str:
        return f"{self._prefix}kombu.bindings/{exchange}"


def _command(disque: Disque, node: Address | None, *words: Word) -> object:
    return disque._run(disque._core.command(words, node=node))
