"""Follows the failed members of a callback to the jobs that redrives have made of them.

The IDs of a dead letter and of its redriven job derive from the job's ID, so they can be looked up.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from .._client import _ids, _status
from .._connection._protocol import Call, to_text
from .._core import Core
from ..errors import Refused

SUCCESSES = ("acknowledged", "distributed")
#: The search for a member stops after this many redrives in a row of which no node knows.
MAX_UNKNOWN_REDRIVES = 3


def follow(
    core: Core, callback: str, members: Sequence[str], reasons: dict[str, str], *, needs_success: bool
) -> Call[dict[str, str] | None]:
    """Return the latest job of each failed member, and add their ends to `reasons`. `None`: the callback must wait."""
    followed = ("dead", "") if needs_success else ("dead",)
    if not any(reasons[id] in followed for id in members):
        return {}
    own = yield from _show(core, callback)
    redriven_at = own["ctime"] if "redriven" in own else 0
    if not (needs_success or redriven_at):
        return {}
    latest: dict[str, str] = {}
    for id in members:
        if reasons[id] in followed and _ids.is_id(id):
            if not (found := (yield from _latest(core, id, redriven_at if needs_success else 0, reasons))):
                return None
            latest[id] = found
        if needs_success and reasons[latest.get(id, id)] not in SUCCESSES:
            break
    return latest


def _latest(core: Core, id: str, redriven_at: int, reasons: dict[str, str]) -> Call[str | None]:
    """`None`: the job is unfinished, or is a dead letter from before `redriven_at`, whose redrive is still to come."""
    latest, unknown = id, 0
    while unknown < MAX_UNKNOWN_REDRIVES:
        letter = yield from _show(core, letter_id := _ids.of_dead_letter(id))
        if _status.is_unfinished(letter):
            reasons[id] = "dead"
            return id if letter["ctime"] >= redriven_at else None
        shown = yield from _show(core, id := _ids.of_moved_job(letter_id))
        if "redriven" not in shown:
            unknown += 1
            continue
        if "ended" not in shown:
            return None
        latest, unknown, reasons[id] = id, 0, to_text(shown["ended"])
        if reasons[id] != "dead":
            break
    return latest


def _show(core: Core, id: str) -> Call[dict[str, Any]]:
    """Find a job on any node. One that this user may not read counts as unknown."""
    try:
        return (yield from _status.find(core, id, any_replica=True))[0]
    except Refused as error:
        if error.code not in ("NOPERM", "ERR"):
            raise
        return {}
