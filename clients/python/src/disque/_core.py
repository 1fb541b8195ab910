"""What both clients do, blocking and asyncio: which node to talk to, what to send, what the replies mean.

Nothing here waits or touches a socket. Each call is a generator that yields what is to be done, as the name of a method of the
client's `Wire` and its arguments, and gets the outcome back.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, suppress
from functools import partial
from typing import Any, Literal

from ._client import _captured, _partitioned, _rerun, _resending, _tracing
from ._connection import _deadline, _reach
from ._client._plan import Plan
from ._nodes import Address, Topology
from ._client._options import ADD_TIMEOUT, AddOptions, Duration, add_timeout, duration, milliseconds, option_words
from ._connection._pool import Pool, Wire
from ._connection._protocol import SENDINGS, Call, ConnectionFailed, Request, Word, to_text as _text
from ._results import Then
from .errors import DisqueError, JobFailed, NotEnoughCopies, Refused, ReplyLost, is_unavailable
from .jobs import End, Job

#: The default of `rounds`. A client with more is to wait for a node, so that its `add` has no deadline.
ROUNDS = 6
#: Longest wait of one GETJOB; who waits longer asks again, and so hears of better nodes.
LONGEST_WAIT = 30.0
#: How much earlier than the client's clock a server may end a wait.
TIMER_SLACK = 0.01
#: Longest wait of a WAITJOB on a shared connection.
SHARED_WAIT = 1.0
#: Longest wait of a node for the others, in a command with GLOBAL.
GLOBAL_WAIT = 1.0
#: How many concurrent `wait` calls get a connection each.
EXCLUSIVE_WAITS = 64
LOST_JOB = "the job may have been added or not. With a key and a window, it is safe to send again"

NackKind = Literal["failure", "uncounted", "dead"]


class Core:
    """The state of a client."""

    def __init__(self, wire: Wire, topology: Topology, reply_timeout: float, rounds: int, refresh: float, connections: int) -> None:
        if connections < 1:
            raise ValueError("pool_size must be at least 1")
        self.pool = Pool(wire, topology, reply_timeout, rounds, refresh, connections)
        #: By the kind of request. All requests of one batch succeed or fail together, so they must be alike.
        self._pipelines: dict[object, object] = {}
        self._exclusive_waits: set[object] = set()
        #: The commands that the user turned out to have no permission for.
        self.denied: set[str] = set()

    def __reduce__(self) -> tuple[object, ...]:
        """A pickled or deep-copied client has the same settings and nodes, and opens its own connections."""
        pool = self.pool
        return Core, (pool.wire, pool.topology, pool.reply_timeout, pool.rounds, pool.refresh, pool.connections)

    def sibling(self) -> Core:
        """A core with the same settings and knowledge, and its own connections."""
        pool = self.pool
        core = Core(pool.wire, pool.topology, pool.reply_timeout, pool.rounds, pool.refresh, pool.connections)
        core.denied = self.denied
        return core

    def command(
        self,
        words: Sequence[Word],
        *,
        patience: float = 0.0,
        repeatable: bool = False,
        exclusive: bool = False,
        node: Address | None = None,
        refresh: bool = False,
    ) -> Call[Any]:
        """Sends a command that may itself take `patience` seconds.

        It is sent again to another node if this one is leaving, still loads or cannot write, for then nothing was done. If the connection
        is lost, only what may be repeated is. `exclusive`: it may block, so it is not pipelined. `node`: send it there, once.
        `refresh`: check first that the node is not leaving, for a read that it would answer without the jobs it gave away.
        """
        sendings = 1 if node else SENDINGS
        for sending in range(1, sendings + 1):
            sent_at = time.monotonic()
            request = yield from self.send(words, patience=patience, repeatable=repeatable, exclusive=exclusive, node=node, refresh=refresh)
            try:
                return request.result()
            except ConnectionFailed as error:
                if sending == sendings or not repeatable:
                    name = _text(words[0])
                    hint = LOST_JOB if name == "ADDJOB" else "it may have been done or not"
                    raise ReplyLost(f"no reply to {name}: {error}; {hint}") from None
            except NotEnoughCopies as error:
                has_moved = not node and (yield from _reach.has_moved_since(self.pool, sent_at))
                # After a timeout, a job with a key stays, and so may a part of a batch.
                is_gone = not _reach.was_admitted(error) or (words[0] == "ADDJOB" and b"\r\nDEDUP\r\n" not in request.payload)
                if sending == sendings or not (has_moved and is_gone):
                    raise
            except Refused as error:
                if sending == sendings or not is_unavailable(error):
                    raise
        raise AssertionError("the last sending returns")

    def send(
        self,
        words: Sequence[Word],
        *,
        patience: float = 0.0,
        repeatable: bool = False,
        exclusive: bool = False,
        node: Address | None = None,
        refresh: bool = False,
    ) -> Call[Request]:
        """Sends a command once, and returns the finished request. `command` explains the options."""
        pool, deadline, is_wait = self.pool, _deadline.current.get(), words[0] == "WAITJOB"
        limit, blocks = pool.reply_timeout + patience, patience if is_wait or words[0] in ("SHOW", "MEMBERS", "LIMIT") else 0.0
        request = Request(words, limit, deadline, is_repeatable=repeatable, blocks=blocks)
        if exclusive or node or refresh:
            yield from pool.exchange([request], node, refresh=refresh)
            return request
        kind = is_wait, is_wait or blocks, deadline and (deadline.length_class, deadline.is_of_task, repeatable)
        if (pipeline := self._pipelines.get(kind)) is None:
            exchange = partial(_merge_waits, pool) if is_wait else pool.exchange
            pipeline = self._pipelines.setdefault(kind, pool.wire.pipeline(exchange, pool.connections))
        yield "submit", pipeline, request
        return request

    def deadline_of_add(self, timeout: float) -> AbstractContextManager[None]:
        """A plain `add` has as long in all as it waits for one reply."""
        return _deadline.within(timeout + self.pool.reply_timeout if timeout and self.pool.rounds <= ROUNDS else 0)

    def add(self, queue: str, body: str | bytes, timeout: Duration | None, options: AddOptions, label: str | None = None) -> Call[str]:
        """With a `label`, the job gets a generated key that contains it, and is sent again if its reply is lost."""
        _captured.refuse_plain_job(queue)
        with self.deadline_of_add(timeout := add_timeout(timeout)), _tracing.tracer.send(queue, options.get("attributes")) as sending:
            traced = options if sending.attributes is options.get("attributes") else {**options, "attributes": sending.attributes}
            sending.id = yield from self._add(queue, body, timeout, label, traced)
        return sending.id

    def _add(self, queue: str, body: str | bytes, timeout: float, label: str | None, options: AddOptions) -> Call[str]:
        send: Callable[[list[Word]], Call[str]]
        if options.get("rerun"):
            _rerun.check(options)
            return self._send_job(queue, body, timeout, ["RERUN", *Plan({**options, "rerun": False}).words()], has_key=True)
        if isinstance(options.get("key"), _resending.StoredKey):
            send = partial(_resending.add_stored, self.command, queue, body, timeout)
        elif label is not None and (window := Plan.of(options).window):
            send = partial(_resending.add, self, queue, body, timeout, window, label)
        elif label is not None and _resending.is_unchecked(options):
            send = partial(_resending.add_prepared, self, queue, body, timeout)
        else:
            # Without a window, a task's job may have ended and freed its key before a resend arrives.
            is_key_held = options.get("key") is not None and (label is None or bool(options.get("window") or options.get("replace")))
            send = partial(self._send_job, queue, body, timeout, has_key=is_key_held)
        return send(Plan.of(options).words())

    def _send_job(self, queue: str, body: str | bytes, timeout: float, options: list[Word], *, has_key: bool) -> Call[str]:
        # The second one with a key finds the first.
        return _text((yield from self.command(["ADDJOB", queue, body, milliseconds(timeout), *options], patience=timeout, repeatable=has_key)))

    def fetch(
        self, queues: Sequence[str], count: int, timeout: float | None, lease: float | None, keyword: Sequence[str] = ("FROM",),
        *, is_worker: bool = False,
    ) -> Call[list[Job]]:
        """A worker gives up the callbacks of failed batches itself, and calls their hooks. Other callers never get them."""
        if not queues:
            raise ValueError("name at least one queue")
        until = None if timeout is None else time.monotonic() + timeout
        while True:
            if timeout != 0:
                yield from _reach.move_if_due(self.pool)
            wait = LONGEST_WAIT if until is None else min(LONGEST_WAIT, until - time.monotonic())
            words: list[Word] = ["GETJOB"]
            words += ["TIMEOUT", milliseconds(wait)] if wait > 0 else ["NOHANG"]
            words += ["COUNT", count, "WITHCOUNTERS", "WITHTOKEN", "WITHATTRS", "WITHATTEMPT", "WITHTASKFORMAT"]
            words += ["LEASE", duration(lease)] if lease is not None else []
            rows = yield from self.command([*words, *keyword, *queues], patience=max(wait, 0), repeatable=True, exclusive=wait > 0)
            jobs = [to_job(row) for row in rows or []]
            for job in [] if is_worker else [each for each in jobs if each._batch_failure is not None]:
                jobs.remove(job)
                with suppress(DisqueError):  # It is delivered again, and the other jobs must not be lost.
                    yield from self.nack([job.id], None, job._batch_failure, True, job.token)
            # A last GETJOB NOHANG would ask every other node.
            if jobs or (not rows and until is not None and until - time.monotonic() < TIMER_SLACK):
                return jobs

    def ack(self, ids: Sequence[str], token: int, result: str | bytes | None = None) -> Call[int]:
        if not ids:
            return 0
        return int((yield from self.command(ack_words(ids, token, result), repeatable=True)))

    def chain(self, id: str, token: int, result: str | bytes | None, then: Then) -> Call[str]:
        """ACKJOB THEN. The server adds one successor however often it is sent."""
        words = [*ack_words([id], token, result), "THEN", "ADDJOB", then.queue, then.body, milliseconds(then.timeout)]
        with _tracing.tracer.send(then.queue, then.options.get("attributes"), parent=then._trace) as sending:
            options: AddOptions = {**then.options, "attributes": sending.attributes}
            successor = _text((yield from self.command([*words, *option_words(**options)], patience=then.timeout, repeatable=True)))
            sending.id = successor
        return successor

    def wait(self, ids: Sequence[str], timeout: float, *, kept: bool = False, successors: dict[str, str] | None = None) -> Call[list[End]]:
        """A job without KEEP that ends between two commands is forgotten, so it gets a connection while there are any.

        `successors` gets the successor of each job that has one.
        """
        exclusive = successors is not None or (not kept and len(self._exclusive_waits) < EXCLUSIVE_WAITS)
        until = time.monotonic() + timeout
        ends: dict[str, End] = {}
        pending = list(ids)
        if exclusive:
            self._exclusive_waits.add(ticket := object())
        try:
            while pending:
                wait = max(0.001, min(until - time.monotonic(), timeout if exclusive else SHARED_WAIT))
                words: list[Word] = ["WAITJOB", "TIMEOUT", milliseconds(wait), *([] if successors is None else ["WITHSUCCESSOR"]), *pending]
                rows = yield from self.command(words, patience=wait, repeatable=True, exclusive=exclusive)
                for id, (_, state, reason, result, *successor) in zip(pending, rows, strict=True):
                    ends[id] = End(_text(id), _text(state), _text(reason or ""), None if result is None else bytes(result))
                    if successors is not None and any(successor):
                        successors[id] = _text(successor[0])
                pending = [id for id in pending if ends[id].state == "open" and time.monotonic() < until]
        finally:
            if exclusive:
                self._exclusive_waits.discard(ticket)
        return [ends[id] for id in ids]

    def call(self, queue: str, body: str | bytes, timeout: float, options: AddOptions) -> Call[bytes | None]:
        # Nobody waits for the result longer than this.
        keep = options.get("keep")
        given: AddOptions = {**options, "keep": timeout + 60 if keep is None else keep}
        id = yield from self.add(queue, body, ADD_TIMEOUT, given)
        [end] = yield from self.wait([id], timeout, kept=bool(given["keep"]))
        if end.state == "open":
            raise TimeoutError(f"job {id} has not ended yet; it may still run, so wait longer or cancel it")
        if end.state == "done" and end.reason not in ("acknowledged", "distributed"):
            raise JobFailed(id, end.reason)
        # Without KEEP, a job that succeeded is unknown too.
        if end.state == "unknown" and given["keep"]:
            raise JobFailed(id, "unknown")
        return end.result

    def length(self, queue: str) -> Call[int]:
        own, partitions = (yield from self._length(queue)), _partitioned.pattern_of(queue)
        return own + (yield from _partitioned.if_permitted(self._length(partitions), 0)) if partitions else own

    def _length(self, queue: str) -> Call[int]:
        return int((yield from self.command(["QLEN", queue, "GLOBAL"], patience=GLOBAL_WAIT, repeatable=True))[0])

    def on_jobs(self, name: str, ids: Sequence[str]) -> Call[int]:
        if not ids:
            return 0
        return int((yield from self.command([name, *ids], repeatable=True)))

    def nack(self, ids: Sequence[str], delay: Duration | None, reason: str | None, dead: bool, token: int) -> Call[int]:
        if not ids:
            return 0
        return int((yield from self.command(nack_words(ids, delay, reason, token, "dead" if dead else "failure"))))

    def put_back(self, id: str, token: int) -> Call[None]:
        """Queue a job again that no handler has started. Unlike ENQUEUE, NACK needs no permission beyond `@consume`."""
        yield from self.command(nack_words([id], None, None, token, "uncounted"))

    def snooze(self, ids: Sequence[str], delay: Duration, reason: str | None, token: int) -> Call[int]:
        if not ids:
            return 0
        return int((yield from self.command(nack_words(ids, delay, reason, token, "uncounted"))))

    def working(
        self, id: str, lease: float | None, token: int = 0, node: Address | None = None, progress: str | None = None
    ) -> Call[float]:
        words: list[Word] = ["WORKING", id, *_fence(token)]
        words += ["FOR", duration(lease)] if lease is not None else []
        words += ["PROGRESS", progress] if progress is not None else []
        return float((yield from self.command(words, repeatable=True, node=node)))

    def fields(self, words: Sequence[Word]) -> Call[dict[str, Any] | None]:
        """What SHOW and QSTAT answer; None for what the node does not know."""
        reply = yield from self.command(words, repeatable=True)
        if reply is None:
            return None
        pairs = reply.items() if isinstance(reply, dict) else zip(reply[::2], reply[1::2], strict=True)
        return {_text(name): plain(value) for name, value in pairs}


def _merge_waits(pool: Pool, requests: Sequence[Request]) -> Call[None]:
    """Answers several `WAITJOB TIMEOUT ms id...` with one command, which returns when any job has ended."""
    if len(requests) > 1:
        ids = dict.fromkeys(id for request in requests for id in request.words[3:])
        timeout = min(int(request.words[2]) for request in requests)
        merged = _like(requests[0], ["WAITJOB", "TIMEOUT", timeout, "ANY", *ids], SHARED_WAIT)
        yield from pool.exchange([merged])
        if not isinstance(merged.error, Refused):
            rows = dict(zip(ids, merged.reply or [], strict=False))
            for request in requests:
                request.finish([rows.get(id) for id in request.words[3:]], merged.error)
            return
    # One bad ID must not fail the other requests. Only the first of them waits.
    singles = [requests[0], *(_like(each, ["WAITJOB", "TIMEOUT", 1, *each.words[3:]]) for each in requests[1:])]
    yield from pool.exchange(singles)
    for request, single in zip(requests, singles, strict=True):
        request.finish(single.reply, single.error)


def _like(request: Request, words: Sequence[Word], longer: float = 0.0) -> Request:
    return Request(words, request.limit + longer, request.deadline, is_repeatable=True, blocks=request.blocks)


def ack_words(ids: Sequence[str], token: int, result: str | bytes | None) -> list[Word]:
    words: list[Word] = ["ACKJOB", *ids, *_fence(token)]
    return words if result is None else [*words, "RESULT", result]


def nack_words(ids: Sequence[str], delay: Duration | None, reason: str | None, token: int, kind: NackKind) -> list[Word]:
    words: list[Word] = ["NACK", *ids, *_fence(token)]
    words += ["DELAY", duration(delay)] if delay is not None else []
    words += ["DEAD"] if kind == "dead" else []
    words += ["REASON", reason] if reason is not None else []
    return [*words, "NOCOUNT"] if kind == "uncounted" else words


def _fence(token: int) -> list[Word]:
    return ["TOKEN", token] if token else []


def to_job(row: list[Any]) -> Job:
    queue, id, body, *rest = row
    told = {_text(name): value for name, value in zip(rest[::2], rest[1::2], strict=True)}
    attributes = [_text(part) for part in told.get("attributes", [])]
    job = Job(
        _text(id),
        _text(queue),
        bytes(body),
        int(told.get("nacks", 0)),
        int(told.get("additional-deliveries", 0)),
        dict(zip(attributes[::2], attributes[1::2], strict=True)),
        int(told.get("token", 0)),
    )._with_cost(told.get("cost"))._with_task_format(told.get("task-format", 0))._with_batch_failure(told.get("batch-failure"))
    return job._with_failures(int(told["attempt"]) - 1) if "attempt" in told else job


def plain(value: Any) -> Any:
    if isinstance(value, list):
        return [plain(part) for part in value]
    return _text(value) if isinstance(value, bytes) else value
