"""Callbacks of batches. A callback's body lists the batch's jobs, and its worker checks that they have ended.

The server has usually held the callback until then (see `_after`). Otherwise the worker snoozes it.
"""

import itertools
import json
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from .. import _markers
from .._client import _lookup, _status
from .._client._after import HELD_BY_SERVER, CallbackBody
from .._connection._protocol import Call
from .._core import Core
from .._work import GiveUp, Snooze
from ..errors import AccessDenied, Unsupported
from ..jobs import Job
from . import _redrives

HOW_TO_RUN = "A callback that must run anyway needs only_if_succeeded=False"
#: Follows the envelope. The body is then no JSON, so a worker that lacks the option fails instead of running it.
ONLY_IF_SUCCEEDED = " only-if-succeeded"
#: How many jobs one WAITJOB asks about.
CHUNK = 500
#: Seconds that a check waits for a job that is about to end.
CHECK = 0.05
#: The pause between two checks grows by the first number of seconds, up to the second.
PAUSES = (0.2, 5.0)


class Member(NamedTuple):
    queue: str
    id: str


class Batch(NamedTuple):
    """What a callback waits for."""

    members: Sequence[Member] = ()
    only_if_succeeded: bool = False


class _Ends(NamedTuple):
    """What is known of the jobs that a callback waits for, by their IDs."""

    reasons: dict[str, str]
    successors: dict[str, str]

    def next_after(self, id: str, latest: str) -> str | None:
        """The job to check after this one. Whether a redriven job has a successor is yet to be asked."""
        if latest == id:
            return self.successors.get(id)
        return latest if self.reasons.get(latest) in _redrives.SUCCESSES else None


_NO_BATCH = Batch()


def extend(batch: Batch | None, members: Sequence[Member], *, only_if_succeeded: bool) -> Batch:
    batch = batch or _NO_BATCH
    return Batch([*batch.members, *members], batch.only_if_succeeded or only_if_succeeded)


def wrap(batch: Batch | None, body: str) -> str:
    if batch is None:
        return body
    envelope = f'{{"$after":{json.dumps(batch.members, separators=(",", ":"))},"$body":{body}}}'
    wrapped = CallbackBody(envelope + ONLY_IF_SUCCEEDED if batch.only_if_succeeded else envelope)
    wrapped.member_ids = [member.id for member in batch.members]
    return wrapped


def unwrap(body: bytes) -> tuple[Batch, bytes]:
    """Return the batch, which is empty unless this is the body of a callback, and the task's own body."""
    if b'"$after"' not in body:
        return _NO_BATCH, body
    try:
        envelope = _markers.loads(text := body.removesuffix(ONLY_IF_SUCCEEDED.encode()))
        members = [Member(str(queue), str(id)) for queue, id in envelope["$after"]]
        return Batch(members, len(text) < len(body)), _markers.dumps(envelope["$body"]).encode()
    except KeyError, TypeError, ValueError:
        return _NO_BATCH, body


def check(core: Core, job: Job, batch: Batch) -> Call[Exception | None]:
    """Return the error that keeps a callback from running now, if there is one."""
    # The member for which each job stands. The next generation has the successors of these jobs.
    generation = {member.id: member.id for member in batch.members}
    ends = _Ends({}, {})
    members: list[Member] = []
    reason_of_member: dict[str, str] = {}
    while generation:
        if (latest := (yield from _latest_jobs(core, job, batch, list(generation), ends))) is None:
            return Snooze(delay=pause(job._turn))
        members = members or [Member(queue, latest[id]) for queue, id in batch.members]
        reason_of_member |= {member: ends.reasons.get(latest[id], "") for id, member in generation.items()}
        following = ((ends.next_after(id, latest[id]), member) for id, member in generation.items())
        generation = {id: member for id, member in following if id and id != job.id}
    job.__dict__["_members"] = members
    reasons = {now.id: reason_of_member[first.id] for now, first in zip(members, batch.members, strict=True)}
    return failure(batch._replace(members=members), reasons)


def _latest_jobs(core: Core, job: Job, batch: Batch, ids: list[str], ends: _Ends) -> Call[dict[str, str] | None]:
    """Return the latest job that redrives have made of each. `None`: the callback must wait."""
    # The jobs that were added last usually end last, so they are checked first.
    for chunk in itertools.batched(reversed(ids), CHUNK, strict=False):
        if not (yield from _have_ended(core, job, batch, chunk, ends)):
            return None
    redriven = yield from _redrives.follow(core, job.id, ids, ends.reasons, needs_success=batch.only_if_succeeded)
    return None if redriven is None else {id: redriven.get(id, id) for id in ids}


def members_of(job: Job) -> Sequence[Member]:
    """The members of a running callback, with the latest job of each redriven one."""
    return job.__dict__.get("_members") or unwrap(job.body)[0].members


def failure(batch: Batch, reasons: Mapping[str, str]) -> GiveUp | None:
    """Why a callback gives up. `reasons` says how each member has ended, and is empty for one that is not known."""
    if not batch.only_if_succeeded:
        return None
    for queue, id in batch.members:
        if (reason := reasons[id]) and reason not in _redrives.SUCCESSES:
            return GiveUp(f"the member {id} of {queue} has not succeeded: {reason}. {HOW_TO_RUN}")
    for queue, id in batch.members:
        if not reasons[id]:
            return GiveUp(
                f"the outcome of the member {id} of {queue} is not known; its keep time may have passed. {HOW_TO_RUN}"
            )
    return None


def pause(attempt: int) -> float:
    return min(PAUSES[0] * attempt, PAUSES[1])


def _have_ended(core: Core, job: Job, batch: Batch, ids: Sequence[str], ends: _Ends) -> Call[bool]:
    """In a cluster, WAITJOB needs most of a second to tell a forgotten job from an open one. SHOW is quicker."""
    if not (pending := (yield from _wait(core, ids, CHECK, ends))):
        return True
    was_held = HELD_BY_SERVER in job.attributes
    # When the server releases a callback, the end of the last member may still be on its way to this node.
    if not (was_held and job._turn == 1) and (yield from _is_shown_unfinished(core, pending[0])):
        return False
    # SHOW can miss a job that moves between nodes, so it only confirms what the server has concluded.
    if was_held and not batch.only_if_succeeded:
        pending = yield from _lookup.possibly_unfinished(core, pending)
    return not (yield from _wait(core, pending, _status.UNKNOWN_AFTER, ends))


def _wait(core: Core, ids: Sequence[str], timeout: float, ends: _Ends) -> Call[list[str]]:
    """Record in `ends` how these jobs have ended, and return those that are open."""
    found = dict(zip(ids, (yield from core.wait(ids, timeout, successors=ends.successors)), strict=True))
    ends.reasons.update({id: end.reason for id, end in found.items()})
    return [id for id, end in found.items() if end.state == "open"]


def _is_shown_unfinished(core: Core, id: str) -> Call[bool]:
    try:
        return _lookup.is_unfinished((yield from _lookup.show(core, id)))
    except AccessDenied, Unsupported, _lookup.Unanswered:
        return False
