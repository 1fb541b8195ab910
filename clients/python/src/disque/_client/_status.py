"""Finds out where a job stands. SHOW reports one node's view, so the nodes are asked in turn."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Literal, NamedTuple

from .._connection._protocol import Call, Request, to_fields, to_text
from .._core import Core
from .._nodes import Address
from ..errors import OUTAGES, Refused
from ..jobs import End
from . import _ids

State = Literal[
    "prepared", "waiting", "delayed", "running", "retrying", "succeeded", "failed", "cancelled", "expired", "unknown"
]

#: Seconds that WAITJOB needs to conclude that no node of a cluster knows a job.
UNKNOWN_AFTER = 2.0
#: Seconds between two tries to wait for a job during an outage.
OUTAGE_PAUSE = 0.25
#: The search for a redriven job stops after this many redrives in a row of which no node knows.
MAX_UNKNOWN_REDRIVES = 3
_END_STATES: Mapping[str, State] = {
    "acknowledged": "succeeded",
    "distributed": "succeeded",
    "cancelled": "cancelled",
    "replaced": "cancelled",
    "expired": "expired",
}

#: The server keeps the first and the last four failed attempts of a job.
_MAX_HISTORY = 5


@dataclass(frozen=True)
class Snapshot:
    """What is known about a job at one moment."""

    state: State
    #: How it ended, in the words of WAITJOB.
    reason: str = ""
    result: bytes | None = None
    error: str | None = None
    progress: str | None = None
    attempt: int = 0
    body: bytes | None = None
    key: str | None = None
    worker: str | None = None
    #: Unix seconds.
    delivered_at: float | None = None
    ended_at: float | None = None
    #: If the job was redriven, the ID of its latest job, which the other fields describe.
    redriven_as: str | None = None


class Latest(NamedTuple):
    """The latest job that redrives have made of a job, or that job itself."""

    id: str
    #: How it has ended. It is empty if that is not known, and `None` while the job is unfinished.
    reason: str | None
    #: The `ctime` of its dead letter, while that waits for a redrive.
    dead_since: int | None = None


def look(core: Core, id: str) -> Call[Snapshot]:
    """Where a job stands, or the job that a redrive has made of it."""
    return _following_redrives(core, id, lambda id: _look(core, id))


def _following_redrives(core: Core, id: str, ask: Callable[[str], Call[Snapshot]]) -> Call[Snapshot]:
    job = yield from ask(id)
    while job.state in ("failed", "unknown") and job.reason in ("dead", "") and _ids.is_id(id):
        if job.state == "unknown" and not (yield from _may_be_redriven(core, id)):
            break
        if (latest := (yield from follow_redrives(core, id)).id) == id:
            break
        job = replace((yield from ask(id := latest)), redriven_as=latest)
    return job


def _may_be_redriven(core: Core, id: str) -> Call[bool]:
    """Ask each node in one pipeline for all that `follow_redrives` could find. Most unknown jobs are merely old."""
    ids = []
    for _ in range(MAX_UNKNOWN_REDRIVES):
        ids += [letter_id := _ids.of_dead_letter(id), id := _ids.of_moved_job(letter_id)]
    for node in _nodes(core):
        if node and core.pool.topology.is_avoided(node):
            continue
        requests = [Request(["SHOW", each], core.pool.reply_timeout, is_repeatable=True) for each in ids]
        yield from core.pool.exchange(requests, node)
        if any(each.reply or each.error for each in requests):
            return True
    return False


def follow_redrives(core: Core, id: str) -> Call[Latest]:
    """The IDs of a dead letter and of its redriven job derive from the job's ID, so they can be looked up."""
    latest, unknown = Latest(id, ""), 0
    while unknown < MAX_UNKNOWN_REDRIVES:
        letter = yield from show(core, letter_id := _ids.of_dead_letter(id))
        if is_unfinished(letter):
            return Latest(id, "dead", letter["ctime"])
        shown = yield from show(core, id := _ids.of_moved_job(letter_id))
        if "redriven" not in shown:
            unknown += 1
            continue
        latest, unknown = Latest(id, _text(shown, "ended")), 0
        if latest.reason != "dead":
            break
    return latest


def show(core: Core, id: str) -> Call[dict[str, Any]]:
    """Find a job on any node. One that this user may not read counts as unknown."""
    try:
        return (yield from find(core, id, any_replica=True))[0]
    except Refused as error:
        if error.code not in ("NOPERM", "ERR"):
            raise
        return {}


def _look(core: Core, id: str, *, any_replica: bool = False) -> Call[Snapshot]:
    """`any_replica`: it is enough to know whether the job has ended."""
    if not _ids.is_id(id):
        return Snapshot("unknown")
    fields, have_all_answered = yield from find(core, id, any_replica=any_replica)
    if is_unfinished(fields):
        return _of_unfinished(fields)
    if reason := fields.get("ended"):
        end = End(id, "done", to_text(reason), fields.get("result"))
    elif have_all_answered and not fields and not _ids.is_at_most_once(id):
        end = End(id, "unknown")
    else:
        # A holder may be out of this client's reach, and an at-most-once job may be between two nodes.
        [end] = yield from core.wait([id], 0.001 if fields else UNKNOWN_AFTER, kept=True)
    if end.state == "open":
        return Snapshot("waiting")
    ended_at = fields.get("ended-at")
    return replace((yield from _of_end(core, end)), key=_text(fields, "key"), ended_at=ended_at and ended_at / 1000)


def wait(core: Core, id: str, timeout: float, *, kept: bool) -> Call[Snapshot]:
    """Wait until the job has ended, or the time is over. An outage is raised only if it lasts until then."""
    until = time.monotonic() + timeout

    def ask(id: str) -> Call[Snapshot]:
        return _wait_once(core, id, until - time.monotonic(), kept=kept)

    while True:
        try:
            return (yield from _following_redrives(core, id, ask))
        except OUTAGES:
            if time.monotonic() + OUTAGE_PAUSE >= until:
                raise
        yield "sleep", OUTAGE_PAUSE


def _wait_once(core: Core, id: str, timeout: float, *, kept: bool) -> Call[Snapshot]:
    [end] = yield from core.wait([id], timeout, kept=kept)
    if end.reason == "acknowledged" and end._stored is None:
        # Only SHOW has the reason why a task has no result.
        with suppress(Refused, TimeoutError, *OUTAGES):
            fields, _ = yield from find(core, id, any_replica=True)
            end = replace(end, result=fields.get("result"))
    if end.state != "open":
        return (yield from _of_end(core, end))
    if timeout < UNKNOWN_AFTER:
        try:
            return (yield from _look(core, id, any_replica=True))
        except Refused:  # The user may not run SHOW, or the server is too old.
            pass
    return Snapshot("waiting")


def find(core: Core, id: str, *, any_replica: bool = False) -> Call[tuple[dict[str, Any], bool]]:
    """Return the fields of SHOW from the node that knows best, and whether every node that was asked has answered."""
    best: dict[str, Any] = {}
    have_all_answered, words = True, ["SHOW", id, "WORKER", "HISTORY"]
    for node in _nodes(core):
        try:
            if node and core.pool.topology.is_avoided(node):
                have_all_answered = False
                continue
            fields = to_fields((yield from core.command(words, repeatable=True, node=node)))
        except OUTAGES:
            if node is None:
                raise
            have_all_answered = False
            continue
        # A node that merely has a replica does not know whether the job is queued or with a worker.
        is_enough = any_replica and not _is_placeholder(fields)
        if fields and (is_enough or fields["state"] in (b"queued", b"done") or fields.get("in-flight")):
            return fields, have_all_answered
        best = best or fields
    return best, have_all_answered


def possibly_unfinished(core: Core, ids: list[str]) -> Call[list[str]]:
    """Return the jobs that some node shows as unfinished, or all of them if a node that has not failed is silent."""
    topology, unfinished = core.pool.topology, set()
    priorities: dict[Address | None, int] = {node.address: node.priority for node in topology.nodes}
    for node in topology.holders():
        requests = [Request(["SHOW", id], core.pool.reply_timeout, is_repeatable=True) for id in ids]
        if not (node and topology.is_avoided(node)):
            yield from core.pool.exchange(requests, node)
        if priorities.get(node, 1) < 100 and any(each.error or not each.is_finished for each in requests):
            return ids
        unfinished |= {id for id, each in zip(ids, requests, strict=True) if is_unfinished(to_fields(each.reply))}
    return [id for id in ids if id in unfinished]


def _is_placeholder(fields: Mapping[str, Any]) -> bool:
    """Whether the node only passes on an ACKJOB or a CANCEL of a job that it does not know."""
    return fields.get("state") == b"acked" and fields["queue"] is None


def is_unfinished(fields: Mapping[str, Any]) -> bool:
    return bool(fields) and fields["state"] not in (b"done", b"acked")


def _nodes(core: Core) -> Iterator[Address | None]:
    yield None
    # The first command has connected, and so learned of the others.
    yield from filter(None, core.pool.topology.holders())


def _of_unfinished(fields: Mapping[str, Any]) -> Snapshot:
    earlier = fields["nacks"] + fields["additional-deliveries"]
    # The numbers in a history include snoozes, so they are used only once it may have dropped entries.
    history = fields["history"]
    last_failed = len(history) if len(history) < _MAX_HISTORY else to_fields(history[-1])["attempt"]
    state: State = "waiting"
    if fields.get("in-flight"):
        state = "running"
    elif "prepared" in fields:
        state = "prepared"
    elif fields["nacks"]:
        state = "retrying"
    elif fields["state"] == b"active" and fields["delay"] and not earlier:
        state = "delayed"
    return Snapshot(
        state,
        error=_text(fields, "last-error"),
        progress=_text(fields, "progress"),
        attempt=last_failed + (state == "running"),
        body=fields["body"],
        worker=_text(fields, "worker-name"),
        delivered_at=fields.get("delivered-at") and fields["delivered-at"] / 1000,
    )


def _of_end(core: Core, end: End) -> Call[Snapshot]:
    """A dead letter has the error of a failed job, and outlives its outcome."""
    snapshot = Snapshot(_END_STATES.get(end.reason, "failed" if end.reason else "unknown"), end.reason, end._stored)
    if end.reason not in ("dead", "") or not _ids.is_id(end.id):
        return snapshot
    try:
        letter, _ = yield from find(core, _ids.of_dead_letter(end.id), any_replica=True)
    except Refused:
        return snapshot
    if not (origin := to_fields(letter.get("dead-letter"))):
        return snapshot
    error = _text(letter, "last-error") or f"dead-lettered: {to_text(origin['reason'])}"
    return replace(snapshot, state="failed", error=error, attempt=int(origin["deliveries"]), body=letter["body"])


def _text(fields: Mapping[str, Any], name: str) -> str | None:
    return fields[name].decode(errors="replace") if fields.get(name) else None
