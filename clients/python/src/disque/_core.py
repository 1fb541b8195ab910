"""What both clients do, blocking and asyncio: which node to talk to, what to send, what the replies mean.

Nothing here waits or touches a socket. Each call is a generator that yields what is to be done, as the name of a method of the
client's `Wire` and its arguments, and gets the outcome back.
"""

from __future__ import annotations

import os
import time
from collections.abc import Generator, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol, TypedDict, TypeVar
from urllib.parse import urlsplit

import redis

from . import _fork, _urls
from .errors import (
    AccessDenied,
    BadJobId,
    DisqueError,
    Leaving,
    Loading,
    Refused,
    ReplyLost,
    Unreachable,
    Unsupported,
    refusal,
)
from .jobs import End, Job

DEFAULT_PORT = 7711
#: How often a command is sent at most when nodes turn out to be leaving, loading or gone.
SENDINGS = 3
#: Longest wait of one GETJOB; who waits longer asks again, and so hears of better nodes.
LONGEST_WAIT = 30.0

Word = str | bytes | int | float
T = TypeVar("T")
Call = Generator[tuple[Any, ...], Any, T]


class AddOptions(TypedDict, total=False):
    """What may be said about a job when it is added. `Disque.add` explains it."""

    delay: float | None
    retry: float | None
    ttl: float | None
    replicate: int | None
    max_len: int | None
    asynchronous: bool
    sync: bool
    attributes: Mapping[str, str] | None
    key: str | None
    window: float | None
    replace: bool
    keep: float | None
    priority: int | None
    group: str | None


class ConnectionFailed(Exception):
    """No connection, or it ended, or no reply came in time."""


class Wire(Protocol):
    """What the clients do for the core. The blocking one returns outcomes, the other one awaitables."""

    def open(self, address: Address) -> Any: ...

    def ask(self, connection: Any, words: Sequence[Word], limit: float) -> Any: ...

    def sleep(self, seconds: float) -> Any: ...

    def is_stale(self, connection: Any) -> bool: ...

    def drop(self, connection: Any) -> None: ...


@dataclass(frozen=True)
class Address:
    """Where a node listens, and how to get in."""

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

    def tls_arguments(self) -> dict[str, Any]:
        """Arguments for a redis-py connection. Before version 6, it does not verify the host name by default."""
        return {"ssl_check_hostname": True, **self.tls_options} if self.tls else {}


def addresses(nodes: str | Iterable[str | Address]) -> list[Address]:
    """From `host:port`, `disque://user:password@host:port`, several of them in a list or with commas between."""
    texts = [nodes] if isinstance(nodes, str) else list(nodes)
    found: list[Address] = []
    for text in texts:
        if isinstance(text, Address):
            found.append(text)
            continue
        # Errors quote nothing: any part of a malformed URL may be the password.
        for url in _urls.parse(text):
            if url.scheme not in ("disque", "disques", "redis", "rediss"):
                raise ValueError("invalid address: write host:port or disque://:password@host:port")
            for host in url.location.split(","):
                try:
                    parts = urlsplit(f"//{host.strip()}")
                    port = parts.port or DEFAULT_PORT
                except ValueError:
                    raise ValueError("invalid address: expected a host, and a port number up to 65535") from None
                tls = url.scheme in ("disques", "rediss")
                found.append(Address(parts.hostname or "localhost", port, url.username, url.password, tls))
    if not found:
        raise ValueError("no address was given")
    return found


@dataclass
class Link:
    """A connection to a node that has greeted."""

    address: Address
    connection: Any
    greeted: float = 0.0
    #: Lower is better; a node that leaves has 100.
    priority: int = 1
    #: The process that owns the connection. Checked on use, since a fork from C may skip Python's fork hooks.
    pid: int = field(default_factory=os.getpid)

    def __post_init__(self) -> None:
        _fork.abandon_in_child(self.connection)


@dataclass(frozen=True)
class Node:
    id: str
    address: Address
    priority: int


class Core:
    """The state of a client."""

    def __init__(
        self,
        wire: Wire,
        nodes: str | Iterable[str],
        reply_timeout: float,
        rounds: int,
        refresh: float,
    ) -> None:
        self.wire = wire
        self.seeds = addresses(nodes)
        self.reply_timeout = reply_timeout
        self.rounds = rounds
        self.refresh = refresh
        #: The nodes of the cluster, the best first, as a node said lately.
        self.known: list[Node] = []
        self.idle: list[Link] = []
        #: Options that the servers turned out not to know.
        self.lacking: set[str] = set()
        self.is_closed = False

    # --- connections ------------------------------------------------------------------------------------------------

    def close(self) -> None:
        self.is_closed = True
        while link := self._pop_idle():
            self.wire.drop(link.connection)

    def _pop_idle(self) -> Link | None:
        """Take an idle connection that this process owns."""
        while self.idle:
            try:
                link = self.idle.pop()
            except IndexError:  # another thread was faster
                break
            if link.pid == os.getpid():
                return link
            _fork.abandon(link.connection)
        return None

    def _give_back(self, link: Link) -> None:
        if self.is_closed:
            self.wire.drop(link.connection)
        else:
            self.idle.append(link)

    def _link(self) -> Call[Link]:
        """A connection that is not in use, or a new one."""
        while link := self._pop_idle():
            if self.wire.is_stale(link.connection):
                self.wire.drop(link.connection)
                continue
            if time.monotonic() - link.greeted >= self.refresh:
                try:
                    better = yield from self._greet(link)
                except (ConnectionFailed, DisqueError):
                    self.wire.drop(link.connection)
                    continue
                if better:
                    self.wire.drop(link.connection)
                    continue
            return link
        return (yield from self._find())

    def _find(self) -> Call[Link]:
        """Tries all that is known, the best first, round after round."""
        pause = 0.05
        tried: dict[str, str] = {}
        for round in range(self.rounds):
            if round:
                yield "sleep", pause
                pause = min(pause * 2, 2.0)
            second_best: Link | None = None
            visited: set[tuple[str, int]] = set()
            while address := self._candidate(visited):
                visited.add((address.host, address.port))
                try:
                    link = Link(address, (yield "open", address))
                except ConnectionFailed as error:
                    tried[str(address)] = str(error)
                    continue
                except (redis.AuthenticationError, redis.ResponseError) as error:
                    raise AccessDenied(f"{address}: {error}; is the password right?") from None
                try:
                    better = yield from self._greet(link)
                except (ConnectionFailed, Loading) as error:
                    self.wire.drop(link.connection)
                    tried[str(address)] = str(error)
                    continue
                except BaseException:
                    self.wire.drop(link.connection)
                    raise
                if not better:
                    if second_best:
                        self.wire.drop(second_best.connection)
                    return link
                if second_best is None or link.priority < second_best.priority:
                    link, second_best = second_best, link  # type: ignore[assignment]
                if link:
                    self.wire.drop(link.connection)
            if second_best:
                return second_best
        reasons = "; ".join(f"{address}: {reason}" for address, reason in tried.items())
        raise Unreachable(f"no node could be reached ({reasons}); is a server running there?")

    def _candidate(self, visited: set[tuple[str, int]]) -> Address | None:
        known = [node.address for node in self.known]
        for address in [*known, *self.seeds]:
            if (address.host, address.port) not in visited:
                return address
        return None

    def _greet(self, link: Link) -> Call[bool]:
        """Asks a node for the others; whether one of them would serve better."""
        reply = yield from self._ask(link, ["HELLO"], self.reply_timeout)
        link.greeted = time.monotonic()
        if not isinstance(reply, list) or len(reply) < 2:
            return False
        own = _text(reply[1])
        nodes = []
        for id, host, port, priority in (row for row in reply[2:] if isinstance(row, list) and len(row) == 4):
            node = Node(_text(id), link.address.at(_text(host), int(port)), int(priority))
            if node.id == own:
                link.priority = node.priority
            if node.address.host:
                nodes.append(node)
        nodes.sort(key=lambda node: node.priority)
        # A lone node may know itself by an address that clients cannot use.
        self.known = nodes if len(nodes) > 1 else []
        return any(node.priority < link.priority for node in nodes)

    def _ask(self, link: Link, words: Sequence[Word], limit: float) -> Call[Any]:
        """Sends a command on this connection; an error of the server becomes one of ours."""
        try:
            return (yield "ask", link.connection, words, limit)
        except redis.BusyLoadingError as error:
            raise Loading(str(error)) from None
        except redis.AuthenticationError as error:
            raise AccessDenied(f"{link.address}: {error}") from None
        except redis.ResponseError as error:
            raise _refusal(error) from None

    # --- commands ---------------------------------------------------------------------------------------------------

    def command(self, words: Sequence[Word], *, patience: float = 0.0, repeatable: bool = False) -> Call[Any]:
        """Sends a command that may itself take `patience` seconds.

        It is sent again to another node if this one is leaving or still loads, for then nothing was done. If the connection
        is lost, only what may be repeated is.
        """
        for sending in range(1, SENDINGS + 1):
            link = yield from self._link()
            try:
                reply = yield from self._ask(link, words, self.reply_timeout + patience)
            except ConnectionFailed as error:
                self.wire.drop(link.connection)
                if sending == SENDINGS or not repeatable:
                    name = str(words[0])
                    hint = "the job may have been added or not" if name == "ADDJOB" else "it may have been done or not"
                    raise ReplyLost(f"the connection to {link.address} was lost during {name}: {error}; {hint}") from None
            except (Leaving, Loading):
                self.wire.drop(link.connection)
                if sending == SENDINGS:
                    raise
            except Refused:
                self._give_back(link)
                raise
            except BaseException:
                # Whoever was interrupted has not read the reply.
                self.wire.drop(link.connection)
                raise
            else:
                self._give_back(link)
                return reply
        raise AssertionError("the last sending returns")

    def add(
        self,
        queue: str,
        body: str | bytes,
        timeout: float,
        *,
        delay: float | None = None,
        retry: float | None = None,
        ttl: float | None = None,
        replicate: int | None = None,
        max_len: int | None = None,
        asynchronous: bool = False,
        sync: bool = False,
        attributes: Mapping[str, str] | None = None,
        key: str | None = None,
        window: float | None = None,
        replace: bool = False,
        keep: float | None = None,
        priority: int | None = None,
        group: str | None = None,
    ) -> Call[str]:
        words: list[Word] = ["ADDJOB", queue, body, _milliseconds(timeout)]
        words += ["DEDUP", key] if key is not None else []
        words += ["REPLACE"] if replace else []
        words += ["GROUP", group] if group is not None else []
        # The second one finds the first.
        repeatable = key is not None
        for name, value in (("DELAY", delay), ("RETRY", retry), ("TTL", ttl), ("WINDOW", window), ("KEEP", keep)):
            if value is not None:
                words += [name, duration(value)]
        for name, number in (("REPLICATE", replicate), ("MAXLEN", max_len), ("PRIORITY", priority)):
            if number is not None:
                words += [name, number]
        words += ["ASYNC"] if asynchronous else []
        words += ["SYNC"] if sync else []
        if attributes and "ATTR" not in self.lacking:
            with_attributes = [*words]
            for key, text in attributes.items():
                with_attributes += ["ATTR", key, text]
            try:
                return _text((yield from self.command(with_attributes, patience=timeout, repeatable=repeatable)))
            except Refused as error:
                if "syntax error" not in str(error):
                    raise
            # If it was this option, the job is added without it; any other mistake is found again.
            id = _text((yield from self.command(words, patience=timeout, repeatable=repeatable)))
            self.lacking.add("ATTR")
            return id
        return _text((yield from self.command(words, patience=timeout, repeatable=repeatable)))

    def fetch(
        self, queues: Sequence[str], count: int, timeout: float | None, lease: float | None
    ) -> Call[list[Job]]:
        if not queues:
            raise ValueError("name at least one queue")
        until = None if timeout is None else time.monotonic() + timeout
        while True:
            wait = LONGEST_WAIT if until is None else min(LONGEST_WAIT, until - time.monotonic())
            words: list[Word] = ["GETJOB"]
            words += ["TIMEOUT", _milliseconds(wait)] if wait > 0 else ["NOHANG"]
            words += ["COUNT", count, "WITHCOUNTERS"]
            words += ["LEASE", duration(lease)] if lease is not None else []
            with_attributes = "WITHATTRS" not in self.lacking
            words += ["WITHTOKEN", "WITHATTRS"] if with_attributes else []
            try:
                rows = yield from self.command([*words, "FROM", *queues], patience=max(wait, 0), repeatable=True)
            except Refused as error:
                if with_attributes and "syntax error" in str(error):
                    self.lacking.add("WITHATTRS")
                    continue
                raise
            if rows or wait <= 0:
                return [_job(row) for row in rows or []]

    def ack(self, ids: Sequence[str], token: int, result: str | bytes | None = None) -> Call[int]:
        if not ids:
            return 0
        words: list[Word] = ["ACKJOB", *ids, *_fence(token)]
        words += ["RESULT", result] if result is not None else []
        return int((yield from self.command(words, repeatable=True)))

    def wait(self, ids: Sequence[str], timeout: float) -> Call[list[End]]:
        if not ids:
            return []
        words: list[Word] = ["WAITJOB", "TIMEOUT", max(1, _milliseconds(timeout)), *ids]
        rows = yield from self.command(words, patience=timeout, repeatable=True)
        return [
            End(_text(id), _text(state), _text(reason or ""), None if result is None else bytes(result))
            for id, state, reason, result in rows
        ]

    def call(self, queue: str, body: str | bytes, timeout: float, options: AddOptions) -> Call[bytes | None]:
        # Nobody waits for the result longer than this.
        given: AddOptions = {"keep": timeout + 60, **options}
        id = yield from self.add(queue, body, 5.0, **given)
        [end] = yield from self.wait([id], timeout)
        return end.result

    def on_jobs(self, name: str, ids: Sequence[str], *, repeatable: bool = True) -> Call[int]:
        if not ids:
            return 0
        return int((yield from self.command([name, *ids], repeatable=repeatable)))

    def nack(self, ids: Sequence[str], delay: float | None, reason: str | None, dead: bool, token: int) -> Call[int]:
        options = _fence(token)
        options += ["DELAY", duration(delay)] if delay is not None else []
        options += ["DEAD"] if dead else []
        options += ["REASON", reason] if reason is not None else []
        if options and "NACK" not in self.lacking:
            try:
                return int((yield from self.command(["NACK", *ids, *options])))
            except (BadJobId, Refused) as error:
                # Servers without these options take their words for IDs.
                if not isinstance(error, BadJobId) and "syntax error" not in str(error):
                    raise
                given_back = None if dead else (yield from self.on_jobs("NACK", ids, repeatable=False))
                self.lacking.add("NACK")
                if given_back is not None:
                    return given_back
        if dead:
            raise Unsupported("this server keeps no dead jobs: acknowledge the job, and add it to a queue of your own")
        return (yield from self.on_jobs("NACK", ids, repeatable=False))

    def working(self, id: str, lease: float | None) -> Call[float]:
        words: list[Word] = ["WORKING", id]
        words += ["FOR", duration(lease)] if lease is not None else []
        return float((yield from self.command(words, repeatable=True)))

    def fields(self, words: Sequence[Word]) -> Call[dict[str, Any] | None]:
        """What SHOW and QSTAT answer; None for what the node does not know."""
        reply = yield from self.command(words, repeatable=True)
        if reply is None:
            return None
        pairs = reply.items() if isinstance(reply, dict) else zip(reply[::2], reply[1::2], strict=True)
        return {_text(name): _plain(value) for name, value in pairs}


def _fence(token: int) -> list[Word]:
    """Only jobs of groups have tokens."""
    return ["TOKEN", token] if token else []


def _refusal(error: redis.ResponseError) -> Refused:
    # The library takes the first word away where it knows it.
    known = {redis.OutOfMemoryError: "OOM", redis.exceptions.NoPermissionError: "NOPERM"}
    text = str(error)
    code = known.get(type(error)) or text.partition(" ")[0]
    return refusal(code if code.isupper() and code.isalpha() else "ERR", text)


def _job(row: list[Any]) -> Job:
    queue, id, body, *rest = row
    told = {_text(name): value for name, value in zip(rest[::2], rest[1::2], strict=True)}
    attributes = [_text(part) for part in told.get("attributes", [])]
    return Job(
        _text(id),
        _text(queue),
        bytes(body),
        int(told.get("nacks", 0)),
        int(told.get("additional-deliveries", 0)),
        dict(zip(attributes[::2], attributes[1::2], strict=True)),
        int(told.get("token", 0)),
    )


def duration(seconds: float) -> str:
    """Seconds as the server reads them: whole ones without a unit, as old servers want them."""
    if seconds < 0:
        raise ValueError(f"{seconds} is no duration")
    return str(int(seconds)) if seconds == int(seconds) else f"{_milliseconds(seconds)}ms"


def _milliseconds(seconds: float) -> int:
    return 0 if seconds == 0 else max(1, round(seconds * 1000))


def _text(value: Any) -> str:
    return value.decode(errors="surrogateescape") if isinstance(value, bytes) else str(value)


def _plain(value: Any) -> Any:
    if isinstance(value, list):
        return [_plain(part) for part in value]
    return _text(value) if isinstance(value, bytes) else value
