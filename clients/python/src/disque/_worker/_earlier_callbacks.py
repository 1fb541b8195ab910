"""Checks the members of a callback that a release before 0.14.0 has added, since the server may not have done so."""

import itertools

from .. import _earlier_releases
from .._client import _ids, _lookup, _status
from .._connection._protocol import Call
from .._core import Core
from .._tasks import _batches
from .._work import GiveUp, Snooze, snooze_pause
from ..errors import OUTAGES, DisqueError, Unsupported
from ..jobs import Job

#: How many jobs one WAITJOB asks about.
CHUNK = 500
#: Seconds that a check waits for a job that is about to end.
CHECK = 0.05
_SUCCESSES = ("acknowledged", "distributed")
_HOW_TO_RUN = "A callback that must run anyway needs only_if_succeeded=False"


def obstacle(core: Core, job: Job) -> Call[Exception | None]:
    """Return the error that keeps a task's job from running now, if it is such a callback."""
    needs_success = job.body.endswith(_earlier_releases.ONLY_IF_SUCCEEDED)
    if job._task_format and not needs_success:
        return None
    members = _batches.unwrap(job.body)[0]
    try:
        reasons = yield from _last_reasons(core, job, [id for _, id in members], needs_success=needs_success)
    except (Snooze, Unsupported, *OUTAGES):
        return Snooze(delay=snooze_pause(job))
    except DisqueError as error:
        return error
    if not (needs_success and (failed := [member for member in members if reasons[member.id] not in _SUCCESSES])):
        return None
    queue, id = min(failed, key=lambda member: not reasons[member.id])
    why = reasons[id] or "its outcome is not known, and its keep time may have passed"
    return GiveUp(f"the member {id} of {queue} has not succeeded: {why}. {_HOW_TO_RUN}")


def _last_reasons(core: Core, job: Job, ids: list[str], *, needs_success: bool) -> Call[dict[str, str]]:
    """Return how each member has ended, by its last successor or redrive. Raise `Snooze` while one has not."""
    reasons: dict[str, str] = {}
    member_of = {id: id for id in ids}
    redriven_at = None
    is_lost = False
    while member_of:
        successors: dict[str, str] = {}
        ended = yield from _reasons(core, job, list(member_of), successors)
        for id, member in member_of.items():
            reasons[member] = ended[id]
            if is_lost or not (_ids.is_id(id) and (ended[id] == "dead" or (needs_success and not ended[id]))):
                continue
            if redriven_at is None:
                own = yield from _status.show(core, job.id)
                redriven_at = own["ctime"] if "redriven" in own else 0
            if needs_success or redriven_at:
                latest = yield from _status.follow_redrives(core, id)
                # A dead letter that is older than the callback's redrive has its own redrive still to come.
                if latest.reason is None or (needs_success and (latest.dead_since or redriven_at) < redriven_at):
                    raise Snooze
                reasons[member] = latest.reason or ended[id]
                if latest.id != id and latest.reason in _SUCCESSES:
                    successors[id] = latest.id  # It may have a successor itself.
                is_lost = needs_success and latest.reason not in _SUCCESSES
        member_of = {successor: member_of[id] for id, successor in successors.items() if successor != job.id}
    return reasons


def _reasons(core: Core, job: Job, ids: list[str], successors: dict[str, str]) -> Call[dict[str, str]]:
    """Return how these jobs have ended, and record their successors. Raise `Snooze` if one is open."""
    reasons: dict[str, str] = {}
    # The jobs that were added last usually end last, so they are checked first.
    for chunk in itertools.batched(reversed(ids), CHUNK, strict=False):
        ends = yield from core.wait(chunk, CHECK, successors=successors)
        if first_open := next((end.id for end in ends if end.state == "open"), None):
            # In a cluster, WAITJOB needs most of a second to tell a forgotten job from an open one. SHOW is quicker.
            # But at the first delivery, the end of the last member may still be on its way to this node.
            if job._turn > 1 and _lookup.is_unfinished((yield from _status.show(core, first_open))):
                raise Snooze
            ends = yield from core.wait(chunk, _status.UNKNOWN_AFTER, successors=successors)
        if any(end.state == "open" for end in ends):
            raise Snooze
        reasons |= {id: end.reason for id, end in zip(chunk, ends, strict=True)}
    return reasons
