"""Only for servers up to 0.11.0, which lack SHOW … GLOBAL: asks the nodes in turn, and computes the IDs of redrives.

`_lookup` is the only caller. Each function here stands in for the one with the same name there.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping
from typing import Any

from .._connection._protocol import Call, Request, to_fields
from .._core import Core
from .._nodes import Address
from ..errors import OUTAGES, Loading, Refused, ReplyLost, Unreachable
from . import _ids

log = logging.getLogger("disque")

Fields = dict[str, Any]

#: Seconds that WAITJOB needs to conclude that no node of a cluster knows a job.
_UNKNOWN_AFTER = 2.0
#: The search for a redriven job stops after this many redrives in a row of which no node knows.
_MAX_UNKNOWN_REDRIVES = 3
#: The server keeps the first and the last four failed attempts of a job.
_MAX_HISTORY = 5


def show(core: Core, id: str) -> Call[Fields]:
    return (yield from _find(core, id, any_replica=True))[0]


def latest(core: Core, id: str, *, needs_state: bool) -> Call[Fields]:
    """Build the fields of SHOW … GLOBAL FOLLOW that the package reads."""
    while True:
        job = yield from (_with_state if needs_state else _if_permitted)(core, id)
        # The state `acked` does not say how a job has ended.
        job = {} if job.get("state") == b"acked" else job
        if job.get("ended") != b"dead" and (job or not (yield from _may_be_redriven(core, id))):
            break
        later, letter = yield from _follow_redrives(core, id)
        if later == id:
            if letter:
                attempt = int(to_fields(letter.get("dead-letter")).get("deliveries", 0))
                job = {**job, "state": b"done", "ended": b"dead", "attempt": attempt, "letter": letter}
            break
        id = later
    return job and {**job, "id": _ids.for_server(id).encode()}


def _with_state(core: Core, id: str) -> Call[Fields]:
    job, have_all_answered = yield from _find(core, id)
    if _is_unfinished(job):
        return job | _state_of(job)
    if "ended" in job or (have_all_answered and not job and not _ids.is_at_most_once(id)):
        return job
    # A holder may be out of this client's reach, and an at-most-once job may be between two nodes.
    [end] = yield from core.wait([id], 0.001 if job else _UNKNOWN_AFTER, kept=True)
    if end.state == "open":
        return {"state": b"active", "status": b"waiting"}
    return {**job, "state": b"done", "ended": end.reason.encode(), "result": end._stored} if end.reason else {}


def _state_of(job: Mapping[str, Any]) -> Fields:
    # The numbers in a history include snoozes, so they are used only once it may have dropped entries.
    history = job["history"]
    failures = len(history) if len(history) < _MAX_HISTORY else to_fields(history[-1])["attempt"]
    if job.get("in-flight"):
        return {"status": b"running", "attempt": failures + 1}
    status = b"prepared" if "prepared" in job else b"delayed" if job["state"] == b"active" else b"waiting"
    return {"status": status, "attempt": failures}


def _may_be_redriven(core: Core, id: str) -> Call[bool]:
    """Ask each node in one pipeline for all that `_follow_redrives` could find. Most unknown jobs are merely old."""
    ids = []
    for _ in range(_MAX_UNKNOWN_REDRIVES):
        ids += [letter_id := _ids.of_dead_letter(id), id := _ids.of_moved_job(letter_id)]
    for node in _nodes(core):
        if node and core.pool.topology.is_avoided(node):
            continue
        requests = [Request(["SHOW", each], core.pool.reply_timeout, is_repeatable=True) for each in ids]
        yield from core.pool.exchange(requests, node)
        if any(each.reply or each.error for each in requests):
            return True
    return False


def _follow_redrives(core: Core, id: str) -> Call[tuple[str, Fields]]:
    """Return the latest job that redrives have made of a job, or that job itself, and its waiting dead letter."""
    known, unknown = id, 0
    while unknown < _MAX_UNKNOWN_REDRIVES:
        letter = yield from _if_permitted(core, letter_id := _ids.of_dead_letter(id))
        if _is_unfinished(letter):
            return id, letter
        job = yield from _if_permitted(core, id := _ids.of_moved_job(letter_id))
        if "redriven" not in job:
            unknown += 1
            continue
        known, unknown = id, 0
        if job.get("ended") != b"dead":
            break
    return known, {}


def _if_permitted(core: Core, id: str) -> Call[Fields]:
    """A job that this user may not read counts as unknown."""
    try:
        return (yield from show(core, id))
    except Refused as error:
        if error.code not in ("NOPERM", "ERR"):
            raise
        return {}


def _find(core: Core, id: str, *, any_replica: bool = False) -> Call[tuple[Fields, bool]]:
    """Return the fields of SHOW from the node that knows best, and whether every node that was asked has answered."""
    best: Fields = {}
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
        unfinished |= {id for id, each in zip(ids, requests, strict=True) if _is_unfinished(to_fields(each.reply))}
    return [id for id in ids if id in unfinished]


def history(core: Core, id: str) -> Call[list[Any] | None]:
    def nodes() -> Iterator[Address | None]:
        yield None
        yield from core.pool.topology.holders()

    refusal = None
    for node in nodes():
        try:
            shown = yield from core.command(["SHOW", id, "HISTORY"], repeatable=True, node=node)
        except (Loading, ReplyLost, Unreachable) as error:
            if node is None:
                raise
            log.warning("one node could not be asked for job %s: %s", id, error)
        except Refused as error:
            # A node of an even earlier release refuses HISTORY.
            refusal = error
        else:
            if shown is not None:
                return list(to_fields(shown)["history"])
    if refusal is not None:
        raise refusal
    return None


def _is_placeholder(fields: Mapping[str, Any]) -> bool:
    """Whether the node only passes on an ACKJOB or a CANCEL of a job that it does not know."""
    return fields.get("state") == b"acked" and fields["queue"] is None


def _is_unfinished(fields: Mapping[str, Any]) -> bool:
    return bool(fields) and fields["state"] not in (b"done", b"acked")


def _nodes(core: Core) -> Iterator[Address | None]:
    yield None
    # The first command has connected, and so learned of the others.
    yield from filter(None, core.pool.topology.holders())
