"""Says where a job stands, and waits for its end."""

import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Literal, NamedTuple, cast

from .._connection._protocol import Call, to_fields, to_text
from .._core import Core
from ..errors import OUTAGES, Refused, Unsupported
from . import _ids, _lookup, _members

State = Literal[
    "prepared", "waiting", "delayed", "running", "retrying", "succeeded", "failed", "cancelled", "expired", "unknown"
]

#: Seconds that WAITJOB needs to conclude that no node of a cluster knows a job.
UNKNOWN_AFTER = 2.0
#: Seconds between two tries to wait for a job during an outage.
OUTAGE_PAUSE = 0.25
_END_STATES: Mapping[str, State] = {
    "acknowledged": "succeeded",
    "distributed": "succeeded",
    "cancelled": "cancelled",
    "replaced": "cancelled",
    "expired": "expired",
}


@dataclass(frozen=True)
class BatchCounts:
    """How many members are in each state. A member has that of its latest redrive or successor."""

    open: int
    succeeded: int
    #: Those that were dead-lettered, or have expired.
    failed: int
    cancelled: int
    #: Those that no node remembers, or that this user may not read.
    unknown: int

    @property
    def total(self) -> int:
        return self.open + self.succeeded + self.failed + self.cancelled + self.unknown


@dataclass(frozen=True)
class BatchProgress(BatchCounts):
    """The counts of a callback's own members."""

    #: The counts of the members at all levels, which include its own.
    descendants: BatchCounts
    #: Whether a node has not answered, so that the counts may be out of date.
    is_partial: bool = False


@dataclass(frozen=True)
class WaitReason:
    """Why a job waits, as the server says it. docs/operations/troubleshooting.md lists the reasons."""

    #: A word, such as `pause`, `limit`, `members` or `no-worker`.
    reason: str
    #: What holds the job back: a queue, a pattern, a limit or a job's ID.
    on: str | None
    #: When that ends, if the server knows it.
    until: datetime | None
    #: The same in a sentence, for people.
    text: str


class Snapshot(NamedTuple):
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
    batch: BatchProgress | None = None
    why: WaitReason | None = None


class Latest(NamedTuple):
    """The latest job that redrives have made of a job, or that job itself."""

    id: str
    #: How it has ended. It is empty if that is not known, and `None` while the job is unfinished.
    reason: str | None
    #: The `ctime` of its dead letter, while that waits for a redrive.
    dead_since: int | None = None
    #: Whether it was cancelled for a job with its key, which runs instead.
    is_replaced: bool = False

    @property
    def is_cancelled(self) -> bool:
        return self.reason == "cancelled" and not self.is_replaced


def look(
    core: Core, id: str, *, if_unanswered: State = "unknown", task: str | None = None, with_body: bool = True
) -> Call[Snapshot]:
    """Where a job stands, or the job that a redrive has made of it.

    A caller that would take an unknown job for a forgotten one gives `if_unanswered`: a silent node may have the job.
    """
    if not _ids.is_id(id):
        return Snapshot("unknown")
    try:
        job = yield from _lookup.latest(core, id, needs_state=True, with_body=with_body)
    except _lookup.Unanswered:
        return Snapshot(if_unanswered)
    _lookup.refuse_other_task(job, task)
    found = _lookup.id_of(job, id)
    snapshot = _of_unfinished(job) if _lookup.is_unfinished(job) else _of_ended(job)
    return snapshot._replace(redriven_as=None if found == id else found, batch=_batch_of(job), why=_why(job))


def follow_redrives(core: Core, id: str) -> Call[Latest]:
    """A job that this user may not read counts as unknown."""
    job = yield from _lookup.latest(core, id, needs_state=False)
    reason = None if _lookup.is_unfinished(job) else to_text(job.get("ended", b""))
    return Latest(_lookup.id_of(job, id), reason, job.get("letter", {}).get("ctime"), "replaced-by" in job)


def show(core: Core, id: str) -> Call[dict[str, Any]]:
    """Find a job on any node. One that this user may not read, or that cannot be looked up, counts as unknown."""
    try:
        return (yield from _lookup.show(core, id))
    except Unsupported:
        return {}
    except Refused as error:
        if error.code != "NOPERM":
            raise
        return {}


def wait(core: Core, id: str, timeout: float, *, kept: bool, task: str | None = None) -> Call[Snapshot]:
    """Wait until the job has ended, or the time is over. An outage is raised only if it lasts until then."""
    until = time.monotonic() + timeout
    while True:
        try:
            yield from _lookup.check_task(core, id, task)
            return (yield from _wait_until(core, id, until, kept=kept))
        except OUTAGES:
            if time.monotonic() + OUTAGE_PAUSE >= until:
                raise
        yield "sleep", OUTAGE_PAUSE


def _wait_until(core: Core, id: str, until: float, *, kept: bool) -> Call[Snapshot]:
    while True:
        timeout = until - time.monotonic()
        [end] = yield from core.wait([id], timeout, kept=kept)
        if end.state == "open":
            # A short WAITJOB also calls a forgotten job open. The user may not run SHOW, or a node may be too old.
            with suppress(Refused, Unsupported):
                if timeout < UNKNOWN_AFTER:
                    return (yield from look(core, id, if_unanswered="waiting", with_body=False))
            return Snapshot("waiting")
        ended = Snapshot(_end_state(end.reason), end.reason, end.result)
        if end.reason == "acknowledged" and end.result is None:
            # Only SHOW has the reason why a task has no result.
            with suppress(Refused, Unsupported, TimeoutError, *OUTAGES):
                return ended._replace(result=(yield from _lookup.show(core, id)).get("result"))
        if end.reason not in ("dead", "") or not _ids.is_id(id):
            return ended
        job = yield from _lookup.latest(core, id, needs_state=False)
        if job.get("ended") == b"dead":
            return _of_ended(job)
        if (found := _lookup.id_of(job, id)) == id:
            return ended
        id = found


def _of_unfinished(job: Mapping[str, Any]) -> Snapshot:
    return Snapshot(
        cast(State, to_text(job["status"])),
        error=_text(job, "last-error"),
        progress=_text(job, "progress"),
        attempt=job.get("attempt", 0),
        body=job.get("body"),
        worker=_text(job, "worker-name"),
        delivered_at=job.get("delivered-at") and job["delivered-at"] / 1000,
    )


def _of_ended(job: Mapping[str, Any]) -> Snapshot:
    """A dead letter has the error of a failed job, and outlives its outcome."""
    reason, ended_at = to_text(job.get("ended", b"")), job.get("ended-at")
    snapshot = Snapshot(
        _end_state(reason), reason, job.get("result"), key=_text(job, "key"), ended_at=ended_at and ended_at / 1000
    )
    letter = job.get("letter", {})
    if not (origin := to_fields(letter.get("dead-letter"))):
        return snapshot
    error = _text(letter, "last-error") or f"dead-lettered: {to_text(origin['reason'])}"
    return snapshot._replace(error=error, attempt=job["attempt"], body=letter["body"])


def _batch_of(job: Mapping[str, Any]) -> BatchProgress | None:
    if "members-open" not in job:
        return None
    own, all_levels = ({state: job[f"{of}-{state}"] for state in _members.STATES} for of in ("members", "descendants"))
    return BatchProgress(**own, descendants=BatchCounts(**all_levels), is_partial=job["silent"] > 0)


def _why(job: Mapping[str, Any]) -> WaitReason | None:
    if not (reason := _text(job, "wait-reason")):
        return None
    until = datetime.fromtimestamp(job["wait-until"] / 1000, UTC) if job.get("wait-until") else None
    return WaitReason(reason, _text(job, "wait-on"), until, _text(job, "wait-text") or "")


def _end_state(reason: str) -> State:
    return _END_STATES.get(reason, "failed" if reason else "unknown")


def _text(fields: Mapping[str, Any], name: str) -> str | None:
    return fields[name].decode(errors="replace") if fields.get(name) else None
