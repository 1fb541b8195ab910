"""The batches of a capture. It decides here what the server decides for real jobs."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Protocol, Self

from .._client._members import STATES, MemberState, Row
from .._client._status import BatchCounts, BatchProgress, Snapshot
from .._work import GiveUp
from ..errors import Refused

_NEW_MEMBER = (
    "ERR The job with this key does not wait for all of these members; use another key, "
    "and cancel that job if it is not wanted"
)
_CYCLE = "ERR The successor would wait for a job that waits for it; add it with ADDJOB instead of THEN"
_MEMBER_STATES: Mapping[str, MemberState] = {"succeeded": "succeeded", "failed": "failed", "cancelled": "cancelled"}


class Entry(Protocol):
    """A captured job."""

    id: str
    queue: str
    options: Mapping[str, Any]
    _snapshot: Snapshot
    _successor: Self | None


def members_of(entry: Entry) -> list[str]:
    return list(dict.fromkeys(entry.options.get("after", ())))


def refuse_new_members(repeat: Entry, holder: Entry) -> None:
    """Raise if the job that has the key of `repeat` would run before one of the members of `repeat`."""
    if not set(members_of(repeat)) <= set(members_of(holder)):
        raise Refused(_NEW_MEMBER)


class Batches[E: Entry]:
    """A view of the captured jobs at one moment."""

    def __init__(self, entries: Sequence[E]) -> None:
        # A duplicate has the ID of an earlier job.
        self._by_id = {entry.id: entry for entry in reversed(entries)}

    def rows(self, ids: Iterable[str], callback: Entry | None = None) -> list[Row]:
        """Describe these members as MEMBERS does."""
        rows = []
        for id in ids:
            last = next(reversed(self._chain(id, callback)), None)
            state = _MEMBER_STATES.get(last._snapshot.state, "open") if last else "unknown"
            rows.append(Row(id, state, last.id if last else id, last.queue if last else ""))
        return rows

    def descendants(self, members: Iterable[str], callback: Entry | None = None) -> list[str]:
        """Return these members, and the members at all levels below them."""
        seen = set(found := list(members))
        for id in found:
            inner = [each for job in self._chain(id, callback) for each in members_of(job) if each not in seen]
            found += dict.fromkeys(inner)
            seen.update(inner)
        return found

    def open_jobs(self, members: Iterable[str], callback: Entry | None = None) -> list[E]:
        """Return the unfinished jobs that stand for these members and their descendants."""
        rows = self.rows(self.descendants(members, callback), callback)
        return [self._by_id[row.latest_id] for row in rows if row.state == "open"]

    def progress(self, callback: Entry) -> BatchProgress:
        def count(ids: list[str]) -> dict[str, int]:
            counts = Counter(row.state for row in self.rows(ids, callback))
            return {state: counts[state] for state in STATES}

        members = members_of(callback)
        descendants = BatchCounts(**count(self.descendants(members, callback)))
        return BatchProgress(**count(members), descendants=descendants, is_partial=False)

    def failure(self, callback: Entry) -> GiveUp | None:
        """Return why a callback whose members have ended does not run."""
        rows = self.rows(members_of(callback), callback) if callback.options.get("if_succeeded") else []
        if not (failed := [row for row in rows if row.state != "succeeded"]):
            return None
        if (row := min(failed, key=lambda row: row.state == "unknown")).state == "unknown":
            return GiveUp(f"the outcome of the member {row.id} is not known; its KEEP time may have passed")
        reason = self._by_id[row.latest_id]._snapshot.reason
        return GiveUp(f"the member {row.id} of {row.queue} has not succeeded: {reason}")

    def refuse_cycle(self, predecessor: Entry, members: Iterable[str]) -> None:
        """Raise if a successor with these members would wait for a callback that waits for its predecessor."""
        for job in self.open_jobs(members):
            if job is not predecessor and any(each is predecessor for each in self.open_jobs(members_of(job))):
                raise Refused(_CYCLE)

    def _chain(self, id: str, callback: Entry | None) -> list[E]:
        """Return a job and its successors. A callback that is among them does not wait for itself."""
        chain, entry = [], self._by_id.get(id)
        while entry and entry is not callback:
            chain.append(entry)
            entry = entry._successor
        return chain
