"""Callbacks of batches. A callback's body lists the batch's jobs, and its worker snoozes it until they have ended."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import NamedTuple

from . import _status
from ._core import Core
from ._protocol import Call
from .errors import AccessDenied

#: The body of a job that only marks the end of a group in one queue.
BARRIER = '{"$barrier":true}'
#: How many jobs one WAITJOB asks about.
CHUNK = 500
#: Seconds that a check waits for a job that is about to end.
CHECK = 0.05
#: The pause between two checks grows by the first number of seconds, up to the second.
PAUSES = (0.2, 5.0)


class Member(NamedTuple):
    queue: str
    id: str


def wrap(members: Sequence[Member] | None, body: str) -> str:
    return body if members is None else f'{{"$after":{json.dumps(members, separators=(",", ":"))},"$body":{body}}}'


def unwrap(body: bytes) -> tuple[list[Member] | None, bytes]:
    """Return the members, if this is the body of a callback, and the task's own body."""
    if b'"$after"' not in body:
        return None, body
    try:
        envelope = json.loads(body)
        members = [Member(str(queue), str(id)) for queue, id in envelope["$after"]]
        return members, json.dumps(envelope["$body"]).encode()
    except (KeyError, TypeError, ValueError):
        return None, body


def is_barrier(body: bytes) -> bool:
    return len(body) < 32 and body.replace(b" ", b"") == BARRIER.encode()


def have_ended(core: Core, members: Sequence[Member]) -> Call[bool]:
    """The jobs that were added last usually end last, so they are checked first."""
    ids = [member.id for member in reversed(members)]
    for start in range(0, len(ids), CHUNK):
        if not (pending := (yield from _unfinished(core, ids[start : start + CHUNK], CHECK))):
            continue
        # WAITJOB takes longer to tell a job that ended long ago from one that is open.
        if (yield from _is_held(core, pending[0])) or (yield from _unfinished(core, pending, _status.UNKNOWN_AFTER)):
            return False
    return True


def pause(attempt: int) -> float:
    return min(PAUSES[0] * attempt, PAUSES[1])


def _unfinished(core: Core, ids: Sequence[str], timeout: float) -> Call[list[str]]:
    return [end.id for end in (yield from core.wait(ids, timeout)) if end.state == "open"]


def _is_held(core: Core, id: str) -> Call[bool]:
    try:
        fields, _ = yield from _status.find(core, id, any_replica=True)
    except AccessDenied:
        return False
    return bool(fields)
