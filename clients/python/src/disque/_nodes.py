"""Node addresses, and what a client has learned about the cluster."""

import os
import re
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from ._connection import _urls

DEFAULT_PORT = 7711
#: For this many seconds after a failure, a node is tried last.
AVOID_FOR = 30.0
#: For this many seconds after a failure, a node is not worth leaving another for.
JUST_FAILED = 5.0
_HOST = re.compile(r"([\w.-]+|\[[\w:.%]+\])(?::([0-9]{0,5}))?")


@dataclass(frozen=True)
class Address:
    """The host and port of a node, with credentials and TLS options."""

    host: str = "localhost"
    port: int = DEFAULT_PORT
    username: str | None = field(default=None, repr=False)
    password: str | None = field(default=None, repr=False)
    tls: bool = False
    tls_options: Mapping[str, Any] = field(default_factory=dict, repr=False, hash=False)

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"

    def at(self, host: str, port: int) -> Address:
        """Another node of the same cluster."""
        return Address(host, port, self.username, self.password, self.tls, self.tls_options)

    def arguments(self) -> dict[str, Any]:
        """Arguments for a redis-py connection. Before version 6, it does not verify the host name by default."""
        tls = {"ssl_check_hostname": True, **self.tls_options} if self.tls else {}
        login = {"username": self.username, "password": self.password}
        return {"host": self.host, "port": self.port, "protocol": 2, **login, **tls}


def addresses(nodes: str | Iterable[str | Address]) -> list[Address]:
    """Parse `host:port` or `disque://user:password@host:port`, or several in a list or separated by commas."""
    texts = [nodes] if isinstance(nodes, str) else list(nodes)
    found: list[Address] = []
    for text in texts:
        found += [text] if isinstance(text, Address) else [node for url in _urls.parse(text) for node in nodes_of(url)]
    if not found:
        raise ValueError("no address was given")
    return with_shared_tls(found)


def with_shared_tls(nodes: list[Address]) -> list[Address]:
    """If one node of a list asks for TLS, all use it. They are one cluster, and get the same password."""
    if (first := next((node for node in nodes if node.tls), None)) is None:
        return nodes
    return [node if node.tls else replace(node, tls=True, tls_options=first.tls_options) for node in nodes]


def nodes_of(url: _urls.Url) -> list[Address]:
    """The nodes of one URL. Errors quote nothing: any part of a malformed URL may be the password."""
    if url.scheme not in ("disque", "disques", "redis", "rediss"):
        raise ValueError("invalid address: write host:port or disque://:password@host:port")
    if url.is_ambiguous:
        raise ValueError(
            "invalid address: an option or another URL stands before an @. For TLS, begin with disques://; "
            "put commas between URLs, and percent-encode passwords and the values of options"
        )
    if url.query or "=" in url.location:
        raise ValueError("invalid address: it takes no options such as ?ssl=true. For TLS, begin with disques://")
    found = []
    for node in url.location.split(","):
        host, _, path = node.strip().partition("/")
        if not (parts := _HOST.fullmatch(host)) or not 0 < (port := int(parts[2] or DEFAULT_PORT)) < 65536:
            raise ValueError("invalid address: expected a host, and a port number from 1 to 65535")
        if path.strip("/") not in ("", "0"):
            raise ValueError(
                "invalid address: it takes no path or database number but /0. "
                "To keep applications apart, use queue_prefix, or global_keyprefix in Celery"
            )
        tls = url.scheme in ("disques", "rediss")
        found.append(Address(parts[1].strip("[]").lower(), port, url.username, url.password, tls))
    return found


@dataclass(frozen=True)
class Tls:
    """Turns TLS on. All files are PEM: a CA to trust in addition to the system's, a client certificate and its key."""

    ca: str | os.PathLike[str] | None = None
    cert: str | os.PathLike[str] | None = None
    key: str | os.PathLike[str] | None = None

    def __post_init__(self) -> None:
        if self.key is not None and self.cert is None:
            raise ValueError("a TLS key needs a certificate")
        for name in ("ca", "cert", "key"):
            # The value is not quoted: it may be the key itself instead of its path.
            if (path := getattr(self, name)) is not None and not os.path.isfile(path):
                raise ValueError(f"the TLS option {name} is not the path of a file")


def with_tls(nodes: list[Address], tls: Tls | None) -> list[Address]:
    if tls is None:
        return nodes
    if not isinstance(tls, Tls):
        raise TypeError("tls must be a disque.Tls")
    files = {"ssl_ca_certs": tls.ca, "ssl_certfile": tls.cert, "ssl_keyfile": tls.key}
    options = {name: os.fspath(path) for name, path in files.items() if path is not None}
    return [replace(node, tls=True, tls_options=options) for node in nodes]


@dataclass(frozen=True)
class Node:
    id: str
    address: Address
    #: Lower is better: 1 is healthy, 10 suspected, 100 failing or leaving.
    priority: int


@dataclass(frozen=True)
class View:
    """What one node says of its cluster in HELLO."""

    id: str
    priority: int
    #: Those that have an address, the best first. Among equals, the node itself is first.
    nodes: list[Node]
    #: How many members it reaches, itself included.
    reach: int
    #: Whether it has peers and reaches them all, so that no node can be better connected.
    is_complete: bool

    @classmethod
    def parse(cls, reply: Any, address: Address) -> View | None:
        if not isinstance(reply, list) or len(reply) < 2:
            return None
        rows = [row for row in reply[2:] if isinstance(row, list) and len(row) == 4]
        priorities = {id: int(priority) for id, _, _, priority in rows}
        announced = [(id, address.at(host.decode(), int(port))) for id, host, port, _ in rows if host]
        nodes = [Node(id.decode(), at, priorities[id]) for id, at in announced]
        reach = sum(priority == 1 for priority in priorities.values())
        nodes.sort(key=lambda node: node.priority)
        return cls(reply[1].decode(), priorities.get(reply[1], 1), nodes, reach, reach == len(rows) > 1)


class Topology:
    """The nodes of a cluster and their recent failures. It has no lock, so threads and forked children can share it."""

    def __init__(self, seeds: list[Address]) -> None:
        self.seeds = seeds
        #: From the last HELLO, the best first. Empty for a lone node, which may not know its public address.
        self.nodes: list[Node] = []
        self._failed: dict[Address, float] = {}
        self._was_greeted = False
        #: Whether a node was last reached through a seed, such as a load balancer, instead of its announced address.
        self.is_proxied = False
        #: For each seed, the ID of the node that last answered there, and how often it has in a row.
        self.streaks: dict[Address, tuple[str, int]] = {}
        #: The last view that had several nodes. A node that is removed from its cluster lists only itself.
        self._former: list[Node] = []
        #: Set while calls fail at once. It is an `Outage`, and may be over.
        self.outage: Any = None
        #: When the client last moved to a better connected node, when it next looks for one, and until when it does.
        self.moved_at = self.next_comparison = self.comparing_until = 0.0

    def __getstate__(self) -> dict[str, Any]:
        """Times mean nothing on another machine's monotonic clock."""
        times = dict.fromkeys(["moved_at", "next_comparison", "comparing_until"], 0.0)
        return {**vars(self), **times, "_failed": {}, "outage": None}

    def __setstate__(self, state: dict[str, Any]) -> None:
        """An earlier release has pickled fewer attributes."""
        vars(self).update(vars(Topology(state["seeds"])), **state)

    def adopt(self, view: View) -> None:
        self._former = self.nodes or self._former
        self.nodes = view.nodes if len(view.nodes) > 1 else []

    def move_to(self, view: View) -> None:
        """Connections that were opened earlier are not used again. Their node has not failed, so it is not avoided."""
        self.moved_at = time.monotonic()
        self.adopt(view)

    def known(self) -> dict[Address, str]:
        """Every address at which a member may be, with its ID. That of a seed is empty."""
        members = {node.address: node.id for node in self.nodes or self._former}
        return members | {seed: "" for seed in self.seeds if seed not in members}

    def has_other_than(self, id: str) -> bool:
        """Whether a call could fail over from this node to another that has not just failed."""
        since = time.monotonic() - JUST_FAILED
        for node in self.nodes:
            if node.id != id and node.priority < 100 and self._failed.get(node.address, since) <= since:
                return True
        return False

    def mark_failed(self, address: Address, id: str = "") -> None:
        """`id` finds the announced address of a node that was reached under another name."""
        for each in (address, *(node.address for node in self.nodes if node.id == id)):
            self._failed[each] = time.monotonic()

    def mark_healthy(self, address: Address) -> None:
        self._was_greeted = True
        self._failed.pop(address, None)
        if outage := self.outage:
            outage.end()

    def node_at(self, address: Address) -> Node | None:
        return next((node for node in self.nodes if node.address == address), None)

    def gateways(self) -> list[Address]:
        """The seeds that no node announces. Each may lead to any node."""
        seeds = [seed for seed in self.seeds if not self.node_at(seed)]
        return [seed for seed in seeds if self.is_proxied or not self.is_avoided(seed)]

    def was_contacted(self) -> bool:
        return self._was_greeted or any(map(self.is_avoided, self.seeds))

    def is_avoided(self, address: Address, seconds: float = AVOID_FOR) -> bool:
        return bool(self._failed) and time.monotonic() - self._failed.get(address, float("-inf")) < seconds

    def candidates(self) -> list[Address]:
        """Addresses in the order in which to try them."""
        known = dict.fromkeys([*(node.address for node in self.nodes), *self.seeds])
        return sorted(known, key=lambda address: self._failed.get(address, 0) if self.is_avoided(address) else -1)

    def holders(self) -> list[Address | None]:
        """Every node that may have jobs, also one that is leaving or has failed lately. `None` is the only node."""
        return [node.address for node in self.nodes] or [None]

    def members(self, *, with_avoided: bool = False) -> list[Address | None]:
        """Targets for a command that every node must get. `None` stands for the only node, or for any."""
        members = [node.address for node in self.nodes if node.priority < 100]
        return [address for address in members if with_avoided or not self.is_avoided(address)] or [None]
