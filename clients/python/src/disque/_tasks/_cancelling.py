"""Cancels the job of a handle, or the job that a redrive has made of it."""

from contextlib import suppress

from .._client import _ids, _lookup, _status
from .._client._status import Latest
from .._connection import _deadline
from .._connection._context import Assignment
from .._connection._protocol import Call
from .._core import Core
from ..errors import OUTAGES

#: The most seconds by which the look before a cancellation may hold it up.
LOOK_SECONDS = 0.5
#: The most seconds that the server takes for CANCEL BATCH.
BATCH_SECONDS = 11.0


def cancel(core: Core, id: str, *, discard: bool, batch: bool, is_kept: bool) -> Call[bool]:
    """Return whether the job is now cancelled, or this has deleted its dead letter or cancelled a member."""
    has_cancelled = batch and _ids.is_id(id) and (yield from _cancel_batch(core, id))
    is_cancelled = yield from _cancel_or_discard(core, id, discard=discard, is_kept=is_kept)
    return has_cancelled or is_cancelled


def _cancel_batch(core: Core, id: str) -> Call[bool]:
    return bool((yield from core.command(["CANCEL", "BATCH", id], patience=BATCH_SECONDS, repeatable=True)))


def _cancel_or_discard(core: Core, id: str, *, discard: bool, is_kept: bool) -> Call[bool]:
    latest = yield from _cancel_latest(core, id, is_kept=is_kept)
    if latest.is_cancelled:
        return True
    has_letter = latest.dead_since is not None
    if not (discard and _ids.is_id(id)):
        return False
    # The dead letter may exist although this user cannot see it.
    if (yield from core.on_jobs("CANCEL", [_ids.of_dead_letter(latest.id)])):
        return True
    if not has_letter:
        return False
    # Either this node has no replica of the dead letter, or a redrive has just taken it.
    again = yield from _cancel_latest(core, id, is_kept=is_kept)
    return again.id == latest.id or again.is_cancelled


def _cancel_latest(core: Core, id: str, *, is_kept: bool) -> Call[Latest]:
    # A look would let later commands pass the CANCEL, so only a job that needs one gets it.
    was_unfinished = not is_kept and _ids.is_id(id) and (yield from _is_unfinished(core, id))
    if (yield from core.on_jobs("CANCEL", [id])):
        return Latest(id, "cancelled")
    if not _ids.is_id(id):
        return Latest(id, "")
    # A node without a replica passes the command on, and counts nothing.
    try:
        latest = yield from _status.follow_redrives(core, id)
    except _lookup.Unanswered:
        # The command is on its way to the silent node, but the job does not count as cancelled yet.
        latest = Latest(id, "")
    if latest.reason is None and latest.id != id:
        yield from core.on_jobs("CANCEL", [latest.id])
    elif latest.reason is not None and not (was_unfinished and latest == Latest(id, "")):
        return latest
    return Latest(latest.id, "cancelled")


def _is_unfinished(core: Core, id: str) -> Call[bool]:
    """A job without `keep` leaves no outcome, so only a look beforehand shows that a cancellation has ended it."""
    with suppress(*OUTAGES), Assignment(_deadline.current, _deadline.Deadline(LOOK_SECONDS, is_of_task=True)):
        return _lookup.is_unfinished((yield from _status.show(core, id)))
    return False
