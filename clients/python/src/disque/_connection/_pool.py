"""Chooses nodes and keeps connections to them, for both clients. All I/O is left to a `Wire`."""

import math
import os
import re
import socket
import time
from collections import deque
from collections.abc import Sequence, Set
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Protocol
from weakref import WeakSet

import redis

from .._nodes import Address, Node, Topology, View
from ..errors import AccessDenied, DisqueError, Loading, Unreachable, is_unavailable
from . import _fork, _version
from ._connector import Attempt, Connector
from ._deadline import LEAST_SILENCE, SILENCE, UNLIMITED, Budget
from ._outage import Outage
from ._protocol import Call, ConnectionFailed, Exchange, Request, Watch, describe_denial

#: Connections to a load balancer for each node of the cluster, to find one node. A random choice misses once in 3,000.
PROBES_PER_NODE = 8
#: A seed at which the same node answers so often in a row leads to no other.
STICKY_AFTER = 16
#: The search for a node through a seed ends after so many failed connections in a row.
FAILED_PROBES = 3
#: Part of a node's refusal at `maxclients` and at `tenant-max-connections`.
CONNECTION_LIMIT = "max number of clients reached"
#: What redis-py makes of a TLS port's answer to plain text, without hiredis and with it. It does not show the bytes.
TLS_ALERT = re.compile(r"Connection closed by server|\\x15")
#: After a refusal at a limit, calls take turns on the open connections for so many seconds.
#: It exceeds a worker's GETJOB.
SHARE_FOR = 1.5
#: Without a connection to wait for, a call skips so many rounds. It then fails about as soon as in an outage.
SKIPPED_ROUNDS = 4
#: Seconds that a call keeps for its last try, so that it can report the refusal, which a node delays.
REFUSAL_TIME = 0.5
#: Seconds between two checks of a call that waits for its turn.
TURN_POLL = 0.005

#: By PID, since a forked child needs a name of its own.
_process_names: dict[int, str] = {}


class Wire(Protocol):
    """The I/O of a client. A `Call` can also yield `open`, `wait`, `exchange`, `submit`, `call` and `sleep`."""

    def pipeline(self, exchange: Exchange, limit: int) -> object: ...

    def start_opening(self, address: Address) -> Attempt: ...

    def is_stale(self, connection: Any) -> bool: ...

    def drop(self, connection: Any) -> None: ...


@dataclass(eq=False)
class Link:
    """A connection, and what its node said in HELLO."""

    address: Address
    connection: Any
    #: Opened for commands to this node in particular, so it is not used for others.
    is_direct: bool = False
    node_id: str = ""
    priority: int = 1
    #: When connecting began, and the time of the last HELLO.
    opened: float = 0.0
    greeted: float = 0.0
    name: str | None = None
    #: The process that owns the connection. Checked on use, since a fork from C may skip Python's fork hooks.
    pid: int = field(default_factory=os.getpid)

    def __post_init__(self) -> None:
        _fork.abandon_in_child(self.connection)


def process_name() -> str:
    """`host-random:pid`, in the characters that CLIENT SETNAME takes. Containers can share a host name and a PID."""
    if (pid := os.getpid()) not in _process_names:
        _process_names.setdefault(pid, re.sub("[^!-~]", "_", f"{socket.gethostname()}-{os.urandom(4).hex()}:{pid}"))
    return _process_names[pid]


class Pool:
    def __init__(
        self, wire: Wire, topology: Topology, reply_timeout: float, rounds: int, refresh: float, connections: int
    ) -> None:
        self.wire = wire
        self.topology = topology
        self.reply_timeout = reply_timeout
        self.rounds = rounds
        self.refresh = refresh
        self.connections = connections
        #: No further round over the nodes begins after so many seconds.
        self.search_timeout = math.inf
        #: For CLIENT SETNAME.
        self.name: str | None = None
        #: Direct links by their node, and all others under `None`. The most recently used is last.
        self._idle: dict[Address | None, deque[Link]] = {None: deque()}
        #: The open links that calls can share, idle or not.
        self._shared: WeakSet[Link] = WeakSet()
        self._connector = Connector(wire.start_opening, wire.drop)
        #: Until when no connection is opened, and the calls that wait for an idle one meanwhile.
        self._shares_until = 0.0
        self._turns: deque[object] = deque()
        self._is_closed = False
        #: When the first exchange since the last reply began.
        self._waiting_since: float | None = None

    def close(self) -> None:
        self._is_closed = True
        self._connector.discard_late()
        for node in list(self._idle):
            while link := self._pop_idle(node):
                self.drop(link)

    def exchange(
        self, requests: Sequence[Request], node: Address | None = None, *, refresh: bool = False
    ) -> Call[None]:
        """Send requests in one pipeline. Each is finished afterwards, with a reply or an error."""
        budget = self._budget(requests, node)
        try:
            link = yield from self.acquire(node, refresh=refresh, budget=budget)
        except DisqueError as error:
            for request in requests:
                request.finish(error=error)
            return
        for request in requests:
            request.address = link.address
        # The reply to HELLO has ended the silence, however long connecting took.
        budget.until = max(budget.until, link.greeted + LEAST_SILENCE)
        try:
            yield "exchange", link.connection, requests, self._watch(link, requests, budget)
        except ConnectionFailed as error:
            self.fail(link)
            if node is None and budget.remaining() <= 0:
                self._begin_outage()
            for request in requests:
                request.finish(error=ConnectionFailed(f"the connection to {link.address} was lost: {error}"))
        except BaseException:
            self.drop(link)  # An unread reply would go to the next caller.
            raise
        else:
            self._waiting_since = None
            if any(map(is_unavailable, [request.error for request in requests if request.error])):
                self.fail(link)
            else:
                self.release(link)

    def acquire(self, node: Address | None = None, *, refresh: bool = False, budget: Budget = UNLIMITED) -> Call[Link]:
        """An idle or new connection to `node`, or to the best node. `refresh`: ask now which one that is."""
        until, searches = min(time.monotonic() + self.search_timeout, budget.until), 0
        while True:
            if node is None and time.monotonic() < self._shares_until:
                yield from self._await_turn(min(self._shares_until, until - 2 * REFUSAL_TIME))
            try:
                return (yield from self._acquire(node, budget, refresh=refresh))
            except Unreachable as error:
                if node or CONNECTION_LIMIT not in str(error):
                    raise
                self._shares_until, searches = time.monotonic() + SHARE_FOR, searches + 1
                rounds = self.rounds if self._shared else self.rounds - SKIPPED_ROUNDS
                if searches >= rounds or time.monotonic() + REFUSAL_TIME >= until:
                    raise

    def _await_turn(self, until: float) -> Call[None]:
        """Wait until a connection is idle and earlier calls have had theirs, or until this time."""
        self._turns.append(turn := object())
        try:
            while not (self._turns[0] is turn and self._idle[None]) and time.monotonic() < until:
                yield "sleep", TURN_POLL
        finally:
            self._turns.remove(turn)

    def _acquire(self, node: Address | None, budget: Budget, *, refresh: bool) -> Call[Link]:
        while budget.remaining() > 0 and (link := self._pop_idle(node)):
            if self.topology.is_avoided(link.address) or self.is_outdated(link) or self.wire.is_stale(link.connection):
                self.drop(link)
                continue
            if node or not (refresh or self.needs_refresh(link)):
                return link
            try:
                has_other = self.topology.has_other_than(link.node_id)
                yield from self._greet(link, budget.for_one_of_several() if has_other else budget)
            except ConnectionFailed, DisqueError:
                continue
            if not self._knows_better(link):
                return link
            self.drop(link)
        if node is None:
            return (yield from self._find(budget))
        try:
            return (yield from self._open(node, budget.for_one_of_several(), is_direct=True))
        except ConnectionFailed as error:
            raise Unreachable(f"{node}: {error}") from None
        except AccessDenied as error:  # The others may accept the login, so this node counts as one that is down.
            raise Unreachable(str(error)) from None

    def needs_refresh(self, link: Link) -> bool:
        return time.monotonic() - link.greeted >= self.refresh

    def is_outdated(self, link: Link) -> bool:
        """Whether the client has moved to a better connected node since it opened the link."""
        return not link.is_direct and link.opened < self.topology.moved_at

    def release(self, link: Link) -> None:
        if self._is_closed:
            return self.drop(link)
        idle = self._idle.setdefault(link.address if link.is_direct else None, deque())
        idle.append(link)
        if len(idle) > self.connections:
            self._close_surplus(idle)

    def drop(self, link: Link) -> None:
        self._shared.discard(link)
        if link.pid == os.getpid():
            self.wire.drop(link.connection)
        else:
            _fork.abandon(link.connection)

    def fail(self, link: Link) -> None:
        """Drop the link, and avoid its node: the other idle connections to it would each time out too."""
        self.topology.mark_failed(link.address, link.node_id)
        self.drop(link)

    def _close_surplus(self, idle: deque[Link]) -> None:
        """Close the connections that a burst of blocking calls has left unused."""
        try:
            while len(idle) > self.connections and self.needs_refresh(idle[0]):
                self.drop(idle.popleft())
        except IndexError:  # Other threads have taken them.
            pass

    def _pop_idle(self, node: Address | None) -> Link | None:
        while idle := self._idle.get(node):
            try:
                link = idle.pop()
            except IndexError:  # Another thread was faster.
                break
            if link.pid == os.getpid():
                return link
            self.drop(link)
        return None

    def _budget(self, requests: Sequence[Request], node: Address | None) -> Budget:
        now = time.monotonic()
        since = self._waiting_since = self._waiting_since or now
        if not (deadlines := [request.deadline for request in requests if request.deadline]):
            return UNLIMITED
        earliest = min([deadline.at for deadline in deadlines])
        outage = self.topology.outage
        if earliest <= now and node is None and (not outage or outage.is_over()):
            since = now  # No call has found the cluster silent, so the time has passed in this process.
        return Budget(max(earliest, since + LEAST_SILENCE + requests[0].blocks), deadlines[0].is_of_task)

    def _watch(self, link: Link, requests: Sequence[Request], budget: Budget) -> Watch | None:
        """A late reply is no reason to leave a node, which may be waiting for replicas. So it is asked first."""
        if not budget.is_limited:
            return None
        may_leave = requests[0].is_repeatable and self.topology.has_other_than(link.node_id)
        return Watch(budget.until, partial(self._is_alive, link, budget) if may_leave else None)

    def _is_alive(self, link: Link, budget: Budget) -> Call[bool]:
        budget = Budget(min(budget.until, time.monotonic() + SILENCE / 2))
        try:
            other = yield from self._open(link.address, budget, is_direct=True)
        except (ConnectionFailed, DisqueError) as error:
            return CONNECTION_LIMIT in str(error)
        self.drop(other)
        return other.node_id == link.node_id

    def _begin_outage(self, causes: dict[Address, str] | None = None) -> None:
        topology = self.topology
        if not topology.outage or topology.outage.is_over():
            topology.outage = Outage(topology.mark_healthy)
        topology.outage.causes.update(causes or {})
        topology.outage.probe(topology.candidates())

    def _find(self, budget: Budget) -> Call[Link]:
        reasons: dict[Address, str] = {}
        until = min(time.monotonic() + self.search_timeout, budget.until)
        for attempt in range(self.rounds):
            if attempt:
                if time.monotonic() >= until:
                    break
                yield "sleep", max(0, min(0.025 * 2 ** min(attempt, 7), 2.0, budget.remaining()))
            if outage := (yield from self._outage_for(budget)):
                return (yield from self._find_during(outage, budget))
            if link := (yield from self._try_each_node(reasons, budget)):
                return link
            if _is_at_limit(reasons):
                raise _unreachable(reasons)
        if budget.is_limited:
            self._begin_outage(reasons)
        raise _unreachable(reasons)

    def _outage_for(self, budget: Budget) -> Call[Outage | None]:
        """The outage that keeps a call with this budget from making its rounds."""
        outage: Outage | None = self.topology.outage
        if not (outage and budget.is_limited) or outage.is_over():
            return None
        yield from outage.join()
        return outage if not outage.is_over() and (outage.silent or budget.is_of_task) else None

    def _find_during(self, outage: Outage, budget: Budget) -> Call[Link]:
        """Trying a node that refuses connections costs nothing, and finds it as soon as it has restarted."""
        began, reasons = time.monotonic(), outage.skipped()
        if link := (yield from self._try_each_node(reasons, budget.for_one_of_several(), skipped=set(reasons))):
            return link
        if time.monotonic() - began > SILENCE / 2:
            self._begin_outage()
        raise _unreachable(reasons)

    def _try_each_node(
        self, reasons: dict[Address, str], budget: Budget, skipped: Set[Address] = frozenset()
    ) -> Call[Link | None]:
        """Raises `AccessDenied` if every node that answers refuses the login. One alone may be new, and lack users."""
        tried = set(skipped)
        best: Link | None = None
        denial: AccessDenied | None = None
        may_accept_later = False
        try:
            # Each HELLO can add candidates.
            while left := self._candidates(tried):
                if budget.remaining() <= 0:
                    may_accept_later = True
                    break
                tried.add(address := left[0])
                try:
                    link = yield from self._open(address, budget.for_one_of_several() if left[1:] or best else budget)
                except AccessDenied as error:
                    reasons[address], denial = str(error).removeprefix(f"{address}: "), denial or error
                except (ConnectionFailed, Loading) as error:
                    reasons[address] = str(error)
                    may_accept_later |= isinstance(error, Loading) or CONNECTION_LIMIT in str(error)
                else:
                    if best and best.priority <= link.priority:
                        best, link = link, best
                    if best:
                        self.drop(best)
                    best = link
                if best and not self._knows_better(best):
                    break
        except BaseException:
            if best:
                self.drop(best)
            raise
        if best:
            self._connector.discard_late()
        elif denial and not may_accept_later:
            raise denial
        return best

    def _candidates(self, tried: Set[Address]) -> list[Address]:
        """The addresses that are left to try. One that has connected late comes first, also if it was tried."""
        return self._connector.connected() + [each for each in self.topology.candidates() if each not in tried]

    def _open(self, address: Address, budget: Budget, *, is_direct: bool = False) -> Call[Link]:
        """An announced address stands for its node, which may be reachable only through a seed."""
        node, was_proxied = self.topology.node_at(address), self.topology.is_proxied
        was_proxied &= address not in self._connector.connected()
        if node and was_proxied and (link := (yield from self._open_through_seeds(node, budget, is_direct))):
            return link
        try:
            link = yield from self._connect(address, budget, is_direct)
        except ConnectionFailed as error:
            if CONNECTION_LIMIT in str(error):
                raise
            if node and not was_proxied and (link := (yield from self._open_through_seeds(node, budget, is_direct))):
                return link
            raise
        if node:
            self.topology.is_proxied = False
        return link

    def _open_through_seeds(self, node: Node, budget: Budget, is_direct: bool) -> Call[Link | None]:
        for seed in self.topology.gateways():
            if link := (yield from self._probe(seed, node, budget, is_direct)):
                link.address = node.address
                self.topology.is_proxied = True
                self.topology.mark_healthy(node.address)
                return link
        return None

    def _probe(self, seed: Address, node: Node, budget: Budget, is_direct: bool) -> Call[Link | None]:
        """Connect to a seed until `node` answers."""
        until, failures = min(time.monotonic() + self.reply_timeout, budget.until), 0
        for _ in range(PROBES_PER_NODE * len(self.topology.nodes)):
            failures += 1
            with suppress(ConnectionFailed, Loading, AccessDenied):
                link = yield from self._connect(seed, budget, is_direct)
                last, streak = self.topology.streaks.get(seed, ("", 0))
                failures, streak = 0, streak + 1 if link.node_id == last else 1
                self.topology.streaks[seed] = link.node_id, streak
                if link.node_id == node.id:
                    return link
                self.drop(link)
                if streak >= STICKY_AFTER:
                    break
            if failures == FAILED_PROBES or time.monotonic() >= until:
                break
        return None

    def _connect(self, address: Address, budget: Budget, is_direct: bool) -> Call[Link]:
        if budget.remaining() <= 0:
            raise ConnectionFailed("no time was left to try it")
        opened = time.monotonic()
        try:
            connection = yield from self._connector.open(address, budget, is_direct=is_direct)
        except (ConnectionFailed, redis.AuthenticationError, redis.ResponseError) as error:
            if CONNECTION_LIMIT in str(error):  # The node is healthy, and the open connections to it stay in use.
                raise ConnectionFailed(str(error)) from None
            if isinstance(error, ConnectionFailed):
                self.topology.mark_failed(address)
                raise
            raise AccessDenied(f"{address}: {describe_denial(error)}") from None
        yield from self._greet(link := Link(address, connection, is_direct, opened=opened), budget)
        if not is_direct:
            self._shared.add(link)
        return link

    def _greet(self, link: Link, budget: Budget) -> Call[None]:
        """Ask a node for the members of its cluster. The link is dropped if that fails."""
        request = Request(["HELLO"], self.reply_timeout)
        # A refusal of the name does no harm.
        name = self.name if self.name != link.name else None
        naming = [Request(["CLIENT", "SETNAME", name], self.reply_timeout)] if name else []
        link.name = self.name
        version = None if link.greeted else Request(_version.COMMAND, self.reply_timeout)
        requests = [request, *naming, *([version] if version else [])]
        try:
            yield "exchange", link.connection, requests, Watch(budget.until) if budget.is_limited else None
            reply = request.result()
        except ConnectionFailed, Loading:
            self.fail(link)
            raise
        except BaseException:
            self.drop(link)
            raise
        link.greeted = time.monotonic()
        if version:
            _version.check(version, link.address)
        self.topology.mark_healthy(link.address)
        if view := View.parse(reply, link.address):
            link.node_id, link.priority = view.id, view.priority
            # Such a link must not draw the client's other connections to its node, which comes first in the view.
            if not (link.is_direct or self.is_outdated(link)):
                self.topology.adopt(view)

    def _knows_better(self, link: Link) -> bool:
        topology = self.topology
        return any(node.priority < link.priority and not topology.is_avoided(node.address) for node in topology.nodes)


def _is_at_limit(reasons: dict[Address, str]) -> bool:
    return any(CONNECTION_LIMIT in reason for reason in reasons.values())


def _unreachable(reasons: dict[Address, str]) -> Unreachable:
    details = "; ".join(f"{address}: {reason}" for address, reason in reasons.items()) or "no time was left"
    if _is_at_limit(reasons):
        return Unreachable(f"no node accepts another connection ({details})")
    if any(not address.tls and TLS_ALERT.search(reason) for address, reason in reasons.items()):
        return Unreachable(f"no node could be reached ({details}); if the port speaks TLS, use a disques:// address")
    return Unreachable(f"no node could be reached ({details}); is a server running there?")
