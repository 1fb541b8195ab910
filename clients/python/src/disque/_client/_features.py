"""Bulk add, prepared jobs, schedules, queue policy, topics and dead letters, for both clients."""

import logging
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from itertools import batched, chain
from typing import Any

from .._connection import _deadline
from .._connection._protocol import Call, ConnectionFailed, Request, Word, to_fields, to_text
from .._core import Core, plain
from .._nodes import Address
from ..errors import (
    OUTAGES,
    AccessDenied,
    CommitUnconfirmed,
    DisqueError,
    JobFailed,
    Loading,
    Refused,
    ReplyLost,
    Unreachable,
)
from ..records import Binding, DeadLetter, FailedAttempt, Missed, PauseDirection, Schedule
from . import _captured, _lookup, _partitioned, _tracing
from ._options import AddOptions, Duration, add_timeout, checked_cost, duration, milliseconds, option_words

log = logging.getLogger("disque")

#: Extra seconds for a command that visits every job on every node.
SCAN_TIMEOUT = 60.0
#: How many dead letters or queues one pipeline reads.
READS_AT_ONCE = 100
#: Seconds for which a commit is repeated while its job stays prepared, and the first pause, which then doubles.
COMMIT_WAIT, COMMIT_PAUSE = 1.0, 0.002


def add_many(
    core: Core,
    queue: str,
    bodies: Iterable[str | bytes],
    keys: Iterable[str | bytes] | None,
    costs: Iterable[int] | None,
    timeout: float,
    options: AddOptions,
) -> Call[list[str]]:
    if isinstance(bodies, (str, bytes)):
        raise TypeError("bodies must be a list of bodies, not one body")
    bodies = list(bodies)
    keys = None if keys is None else keys_for(bodies, keys)
    each_cost = [] if costs is None else _costs_words(bodies, costs, options)
    if not bodies:
        return []
    jobs = ["BODIES", *bodies] if keys is None else ["KEYED", *chain.from_iterable(zip(keys, bodies, strict=True))]
    # Without a window, a job may have ended and freed its key before a resend arrives.
    is_repeatable = keys is not None and ((window := options.get("window")) is None or bool(window))
    _captured.refuse_plain_job(queue)
    timeout = add_timeout(timeout)
    span = _tracing.tracer.send(queue, options.get("attributes"), count=len(bodies))
    with core.deadline_of_add(timeout), span as sending:
        options = {**options, "attributes": sending.attributes}
        words: list[Word] = ["ADDJOBS", queue, milliseconds(timeout), *option_words(**options), *each_cost, *jobs]
        return [to_text(id) for id in (yield from core.command(words, patience=timeout, repeatable=is_repeatable))]


def _costs_words(bodies: Sequence[object], costs: Iterable[int], options: AddOptions) -> list[Word]:
    if options.get("cost") is not None:
        raise ValueError("give either cost or costs")
    if len(costs := list(map(checked_cost, costs))) != len(bodies):
        raise ValueError(f"there must be one cost for each job, not {len(costs)} for {len(bodies)}")
    return ["COSTS", len(costs), *costs]


def keys_for(bodies: Sequence[object], keys: Iterable[str | bytes]) -> list[str | bytes]:
    if isinstance(keys, (str, bytes)):
        raise TypeError("keys must be a list of keys, not one key")
    if len(keys := list(keys)) != len(bodies):
        raise ValueError(f"there must be one key for each job, not {len(keys)} for {len(bodies)}")
    return keys


def prepare(
    core: Core, queue: str, body: str | bytes, check_after: float, timeout: Duration | None, options: AddOptions
) -> Call[str]:
    # A rollback would cancel the earlier job with the same key, and a commit queues the job at once.
    for name in ("key", "delay", "at"):
        if options.get(name) is not None:
            raise ValueError(f"a prepared job cannot have the option {name}")
    if options.get("prepared") is not None:
        raise ValueError("give the time until the status check as check_after")
    return (yield from core.add(queue, body, add_timeout(timeout), {**options, "prepared": check_after}))


def commit(core: Core, id: str) -> Call[None]:
    """A forwarded commit is only in one node's memory while the job's owner is silent, so it must be seen to arrive."""
    try:
        state = yield from _send_commit(core, id)
        until, pause = time.monotonic() + COMMIT_WAIT, COMMIT_PAUSE
        while state == "prepared":
            if (left := until - time.monotonic()) <= 0:
                raise ReplyLost(f"the node that owns job {id} has not confirmed the commit")
            yield "sleep", min(pause, left)
            pause *= 2
            # A job that has vanished since, without GONE, has run.
            if (state := (yield from _send_commit(core, id))) == "unknown":
                return
        if state:
            raise JobFailed(id, state)
    except DisqueError as error:
        raise CommitUnconfirmed(id) from error


def _send_commit(core: Core, id: str) -> Call[str | None]:
    """Returns `prepared` if the job still is, or why it will not run, if that is known."""
    try:
        if (yield from core.command(["ENQUEUE", id, "PREPARED"], repeatable=True)):
            return None
    except Refused as error:
        if error.code != "GONE":
            raise
        return str(error).partition("(")[2].partition(")")[0]
    # 0 means that the commit is forwarded or repeated, or that the nodes have lost the job.
    try:
        fields = yield from _lookup.show(core, id)
    except OUTAGES:
        raise
    except DisqueError:  # The user may not run SHOW.
        return None
    if _lookup.is_unfinished(fields) and fields.get("prepared") is not None:
        return "prepared"
    reason = to_text(fields.get("ended", b"")) if fields else "unknown"
    return reason if reason in ("unknown", "expired", "cancelled") else None


def roll_back(core: Core, id: str) -> Call[None]:
    try:
        yield from core.on_jobs("CANCEL", [id])
    except DisqueError as error:
        log.warning("prepared job %s is left to its status check: %s", id, error)


def set_schedule(
    core: Core,
    name: str,
    queue: str,
    body: str | bytes,
    cron: str | None,
    every: float | None,
    tz: str | None,
    missed: Missed | None,
    options: AddOptions,
) -> Call[None]:
    if (cron is None) == (every is None):
        raise ValueError("a schedule needs either cron or every")
    words: list[Word] = ["CRON", "SET", name, *timing_words(cron, every, tz, missed), "QUEUE", queue, "BODY", body]
    yield from core.command([*words, *option_words(**options)], repeatable=True)


def timing_words(cron: str | None, every: Duration | None, tz: str | None, missed: Missed | None) -> list[Word]:
    words: list[Word] = [cron] if cron is not None else []
    words += ["EVERY", duration(every)] if every is not None else []
    words += ["TZ", tz] if tz is not None else []
    return [*words, "MISSED", missed] if missed is not None else words


def schedule(core: Core, name: str) -> Call[Schedule | None]:
    reply = yield from core.command(["CRON", "GET", name], repeatable=True)
    return _schedule(reply) if reply else None


def schedules(core: Core) -> Call[list[Schedule]]:
    return [_schedule(row) for row in (yield from core.command(["CRON", "LIST"], repeatable=True))]


def _schedule(reply: Sequence[Any]) -> Schedule:
    raw = to_fields(reply)
    body = raw.pop("body")
    fields = {name: plain(value) for name, value in raw.items()}
    times = [fields.pop(name) for name in ("next-run", "last-run")]
    next_run, last_run = (datetime.fromisoformat(text) if text else None for text in times)
    return Schedule(
        name=fields.pop("name"),
        paused=fields.pop("state") == "paused",
        schedule=fields.pop("schedule"),
        tz=fields.pop("tz"),
        missed=fields.pop("missed"),
        queue=fields.pop("queue"),
        body=body,
        next_run=next_run,
        last_run=last_run,
        last_job=fields.pop("last-job"),
        options=fields,
    )


def set_policy(core: Core, queue: str, policy: Mapping[str, object]) -> Call[None]:
    words = [word for name, value in policy.items() for word in (name.replace("_", "-"), _policy_value(value))]
    yield from core.command(["QCONF", "SET", queue, *words], repeatable=True)


def _policy_value(value: object) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, (tuple, list)):
        return "..".join(map(_policy_value, value))
    if isinstance(value, (int, float, timedelta)):
        return duration(value)
    if not isinstance(value, str):
        raise TypeError(f"a policy value cannot be of type {type(value).__name__}")
    return value


def policy(core: Core, queue: str) -> Call[dict[str, str]]:
    rows = yield from core.command(["QCONF", "GET", queue], repeatable=True)
    return {to_text(name).replace("-", "_"): to_text(value) for name, value, *_ in rows}


def configured_number(core: Core, queue: str, field: str) -> Call[int | None]:
    """A field of the queue's policy, if an operator has set it and this worker can read it now."""
    try:
        if "QCONF" not in core.denied:
            [(_, value, source)] = yield from core.command(["QCONF", "GET", queue, field], repeatable=True)
            return None if source.startswith((b"default", b"declared")) else int(value)
    except AccessDenied:
        core.denied.add("QCONF")
    except Refused, ReplyLost:
        pass
    return None


def delete_policy(core: Core, queue: str, fields: Sequence[str]) -> Call[int]:
    names = [name.replace("_", "-") for name in fields]
    return int((yield from core.command(["QCONF", "DEL", queue, *names], repeatable=True)))


def pause_for(core: Core, queue: str, span: Duration, direction: PauseDirection) -> Call[None]:
    """The server refuses a pause of 0, which an API asks for with `Retry-After: 0`. A capture ignores pauses."""
    if (length := duration(span)) != "0" and not _captured.active:
        yield from core.command(["PAUSE", queue, direction, "BCAST", "FOR", length], repeatable=True)


def bind(core: Core, topic: str, queue: str, where: str | None) -> Call[None]:
    yield from core.command(["QBIND", topic, queue, *([] if where is None else ["WHERE", where])], repeatable=True)


def bindings(core: Core, topic: str | None) -> Call[list[Binding]]:
    rows = yield from core.command(["QBINDINGS", *([] if topic is None else [topic])], repeatable=True)
    return [Binding(to_text(name), to_text(queue), to_text(where) or None) for name, queue, where in rows]


def in_state(core: Core, command: str, queue: str, state: str, find: str | None = None) -> Call[int]:
    """ENQUEUE IN or CANCEL IN."""
    words = [command, "IN", queue, "STATE", state, *([] if find is None else ["FIND", find])]
    return int((yield from core.command(words, patience=SCAN_TIMEOUT, exclusive=True)))


def history(core: Core, id: str) -> Call[list[FailedAttempt] | None]:
    entries = yield from _lookup.history(core, id)
    return None if entries is None else [_failed_attempt(to_fields(entry)) for entry in entries]


def _failed_attempt(fields: Mapping[str, Any]) -> FailedAttempt:
    return FailedAttempt(
        attempt=int(fields["attempt"]),
        failed_at=datetime.fromtimestamp(int(fields["failed-at"]) / 1000, UTC),
        cause=to_text(fields["cause"]),
        reason=None if fields["reason"] is None else to_text(fields["reason"]),
    )


def redrive(core: Core, queue: str, find: str | None) -> Call[int]:
    count = yield from in_state(core, "ENQUEUE", queue, "dead", find)
    if partitions := _partitioned.pattern_of(queue):
        count += yield from _partitioned.if_permitted(in_state(core, "ENQUEUE", partitions, "dead", find), 0)
    return count


def dead_letters(core: Core, queue: str, count: int) -> Call[list[DeadLetter]]:
    if count < 1:
        raise ValueError("count must be at least 1")
    found = yield from _dead_letters_of(core, queue, count)
    if partitions := _partitioned.pattern_of(queue):
        found |= yield from _partitioned.if_permitted(_dead_letters_of(core, partitions, count), {})
    return _newest(found.values(), count)


def _dead_letters_of(core: Core, queue: str, count: int) -> Call[dict[str, DeadLetter]]:
    """A name that ends with `*` is a prefix, unless a queue with exactly this name has dead letters."""
    dead_queue = (yield from policy(core, queue))["dead_queue"]
    own = f"{queue}.dead" if dead_queue == "default" else dead_queue

    def is_origin(name: str) -> bool:
        return name == queue

    found = yield from _from_all_nodes(
        core, lambda node: _newest_letters(core, node, is_origin, own, count), is_origin, own
    )
    if found or not (isinstance(queue, str) and queue.endswith("*")):
        return found
    prefix = queue.removesuffix("*")
    named = {dead_queue, *(yield from _named_dead_queues(core, prefix))} - {"default"}
    return (
        yield from _from_all_nodes(
            core, lambda node: _newest_of_prefix(core, node, prefix, named, count), lambda name: name.startswith(prefix)
        )
    )


def _newest(letters: Iterable[DeadLetter], count: int) -> list[DeadLetter]:
    return sorted(letters, key=lambda letter: letter.failed_at, reverse=True)[:count]


def _from_all_nodes(
    core: Core,
    list_at: Callable[[Address | None], Call[dict[str, DeadLetter]]],
    is_origin: Callable[[str], bool],
    dead_queue: str | None = None,
) -> Call[dict[str, DeadLetter]]:
    found: dict[str, DeadLetter] = {}
    nodes = core.pool.topology.holders()
    failures = 0
    for node in nodes:
        try:
            found |= yield from list_at(node)
        except (Loading, ReplyLost, Unreachable) as error:
            if (failures := failures + 1) == len(nodes):
                raise
            log.warning("the dead letters of one node may be missing: %s", error)
    if core.pool.topology.is_proxied and len(nodes) - failures < len(core.pool.topology.nodes):
        found |= yield from _replicated_letters(core, is_origin, dead_queue)
    return found


def _named_dead_queues(core: Core, prefix: str) -> Call[set[str]]:
    """The values of `dead-queue` that are set within the prefix, if the user may list policies."""
    rows = plain((yield from _partitioned.if_permitted(core.command(["QCONF", "LIST"], repeatable=True), [])))
    return {value for name, field, value, *_ in rows if field == "dead-queue" and name.startswith(prefix)}


def _newest_of_prefix(
    core: Core, node: Address | None, prefix: str, named: set[str], count: int
) -> Call[dict[str, DeadLetter]]:
    """There may be thousands of queues, so this reads one dead letter of each, and more only of the most recent."""

    def newest_in(dead_queue: str, count: int) -> Call[dict[str, DeadLetter]]:
        return _newest_letters(core, node, lambda name: name.startswith(prefix), dead_queue, count)

    dead_queues, cursor = set(named), None
    while cursor != b"0":
        words: list[Word] = ["QSCAN", cursor or 0, "COUNT", 1000, "MINLEN", 1]
        cursor, names = yield from core.command(words, repeatable=True, node=node)
        dead_queues.update(name for name in map(to_text, names) if name.startswith(prefix) and name.endswith(".dead"))
    # The last two show which queues have only one.
    peeks = yield from _pipelined(core, node, [["QPEEK", name, -2] for name in dead_queues])
    rows_of = {name: rows for name, rows in zip(dead_queues, peeks, strict=True) if rows}
    shown = yield from _show_all(core, node, [rows[0][1] for rows in rows_of.values()])
    latest: list[tuple[datetime, str]] = []
    found: list[DeadLetter] = []
    for (dead_queue, rows), letter in zip(rows_of.items(), map(_dead_letter, shown), strict=True):
        if not (letter and letter.queue.startswith(prefix)):
            latest += [
                (each.failed_at, dead_queue) for each in _newest((yield from newest_in(dead_queue, 1)).values(), 1)
            ]
        elif len(rows) > 1:
            latest.append((letter.failed_at, dead_queue))
        else:
            found.append(letter)
    for failed_at, dead_queue in sorted(latest, reverse=True):
        if (wanted := count - sum(letter.failed_at >= failed_at for letter in found)) < 1:
            break
        found = _newest([*found, *(yield from newest_in(dead_queue, wanted)).values()], count)
    return {letter.id: letter for letter in found}


def _newest_letters(
    core: Core, node: Address | None, is_origin: Callable[[str], bool], dead_queue: str, count: int
) -> Call[dict[str, DeadLetter]]:
    """Several queues can share a dead-letter queue, so this looks deeper until it has enough of one."""
    found: dict[str, DeadLetter] = {}
    seen: set[bytes] = set()
    depth = count
    while True:
        rows = (yield from core.command(["QPEEK", dead_queue, -depth], repeatable=True, node=node)) or []
        ids = [row[1] for row in rows if row[1] not in seen]
        seen.update(ids)
        for fields in (yield from _show_all(core, node, ids)):
            letter = _dead_letter(fields)
            if letter and is_origin(letter.queue):
                found[letter.id] = letter
        if len(found) >= count or len(rows) < depth:
            return found
        depth *= 4


def _show_all(core: Core, node: Address | None, ids: Sequence[bytes]) -> Call[list[Mapping[str, Any]]]:
    return list(map(to_fields, (yield from _pipelined(core, node, [["SHOW", id] for id in ids]))))


def _pipelined(core: Core, node: Address | None, commands: Sequence[Sequence[Word]]) -> Call[list[Any]]:
    """Send commands that only read, and return their replies."""
    replies = []
    for some in batched(commands, READS_AT_ONCE, strict=False):
        deadline = _deadline.current.get()
        requests = [Request(words, core.pool.reply_timeout, deadline, is_repeatable=True) for words in some]
        yield from core.pool.exchange(requests, node)
        try:
            replies += [request.result() for request in requests]
        except ConnectionFailed as error:
            raise ReplyLost(f"no reply to {to_text(some[0][0])}: {error}") from None
    return replies


def _replicated_letters(
    core: Core, is_origin: Callable[[str], bool], dead_queue: str | None
) -> Call[dict[str, DeadLetter]]:
    """A load balancer may always choose the same node. That has replicas of the dead letters that wait on others."""
    found: dict[str, DeadLetter] = {}
    node = core.pool.topology.members()[0]
    # The node's own dead letters are included, because the balancer may have sent QPEEK to another node.
    options: list[Word] = ["COUNT", 1000, "STATE", "active", "STATE", "queued", "REPLY", "all"]
    options += [] if dead_queue is None else ["QUEUE", dead_queue]
    cursor = None
    while cursor != b"0":
        cursor, rows = yield from core.command(["JSCAN", cursor or 0, *options], repeatable=True, node=node)
        letters = (_dead_letter(to_fields(row)) for row in rows)
        found |= {letter.id: letter for letter in letters if letter and is_origin(letter.queue)}
    return found


def _dead_letter(fields: Mapping[str, Any]) -> DeadLetter | None:
    if not (origin := to_fields(fields.get("dead-letter"))):
        return None
    return DeadLetter(
        id=to_text(fields["id"]),
        queue=to_text(origin["from"]),
        body=fields["body"],
        attributes={name: to_text(value) for name, value in to_fields(fields.get("attributes")).items()},
        reason=to_text(origin["reason"]),
        deliveries=int(origin["deliveries"]),
        last_error=to_text(fields.get("last-error") or "") or None,
        failed_at=datetime.fromtimestamp(int(fields["ctime"]) / 1e9, UTC),
    )
