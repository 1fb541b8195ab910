"""Follows the failed members of a callback to the jobs that redrives have made of them."""

from collections.abc import Sequence

from .._client import _ids, _status
from .._connection._protocol import Call
from .._core import Core

SUCCESSES = ("acknowledged", "distributed")


def follow(
    core: Core, callback: str, members: Sequence[str], reasons: dict[str, str], *, needs_success: bool
) -> Call[dict[str, str] | None]:
    """Return the latest job of each failed member, and add their ends to `reasons`. `None`: the callback must wait."""
    followed = ("dead", "") if needs_success else ("dead",)
    if not any(reasons[id] in followed for id in members):
        return {}
    own = yield from _status.show(core, callback)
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
    latest = yield from _status.follow_redrives(core, id)
    if latest.reason is None or (latest.dead_since is not None and latest.dead_since < redriven_at):
        return None
    if latest.reason:
        reasons[latest.id] = latest.reason
    return latest.id
