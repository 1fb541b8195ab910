"""Fills the chunks of a worker process.

The jobs that a fetch brings are *parked*, where they take no slot, and join those with the same queue and size. Once
they fill a call, or the first has waited for `chunk_wait`, they get a slot as a *gathering*. The oldest go first, so
there are never more gatherings than fetches, which a shared limit counts as calls.
"""

import math
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable

from .._client import _features
from .._connection._protocol import Call
from .._core import Core
from .._tasks._chunks import DEFAULT_WAIT
from .._tasks._task_options import warn
from .._work import POLL
from ..errors import DisqueError
from ._member import Member
from ._together import together

#: How many jobs may be parked, unless a full chunk for each slot is more. Beyond that, chunks start early.
MOST_PARKED = 2000
#: The most seconds for which a chunk waits for the calls that hold the rest of its queue's `in-flight`.
LONGEST_HOLD = 30.0
#: Seconds between two checks of a task's `in-flight` for the warning.
POLICY_INTERVAL = 60.0

#: The queue and the size of a gathering.
Key = tuple[str, int]


class Gathering:
    """The jobs that one slot holds, oldest first."""

    def __init__(self, members: list[Member]) -> None:
        self.members = members
        self.first = members[0].job
        self.key = self.first.queue, members[0].size
        #: Its jobs have been given an outcome.
        self.is_closed = False


class Gatherer:
    def __init__(self, may_wait: Callable[[], bool], settled: Callable[[Member], None]) -> None:
        self._may_wait = may_wait
        self._settled = settled
        self.slots = 0
        #: Guards the following, and the members of every gathering.
        self.lock = threading.Lock()
        #: The jobs that have no outcome yet, by ID.
        self.held: dict[str, Member] = {}
        self.parked: dict[Key, list[Member]] = {}
        self._parked_jobs = 0
        #: When the parked jobs of each key are to get a slot. None are due before `next_due`.
        self._due_at: dict[Key, float] = {}
        self.next_due = math.inf
        #: By queue: how many jobs are in calls, and the first of the jobs that wait for their end.
        self._calling: Counter[str] = Counter()
        self._behind_calls: dict[str, Member] = {}
        self._next_policy_check: dict[str, float] = {}

    def park(self, members: list[Member], is_ending: Callable[[], bool]) -> list[Member]:
        """Return the jobs that have come too late. Pass them to `put_back`."""
        with self.lock:
            if is_ending():
                self._forget(members)
                return members
            for key, alike in _by_key(members).items():
                parked = self.parked.get(key, []) + alike
                if self._parked_jobs + len(alike) > max(MOST_PARKED, self.slots * key[1]):
                    parked[0].starts_at = parked[0].fetched_at
                self._store(key, parked)
        return []

    def find_due(self, has_room: Callable[[str], bool]) -> Key | None:
        """The parked jobs that are to get a slot now. `has_room` is asked for their task."""
        now = time.monotonic() if self._may_wait() else math.inf
        if now < self.next_due:
            return None
        with self.lock:
            self.next_due = min(self._due_at.values(), default=math.inf)
            due = [key for key, at in self._due_at.items() if at <= now]
            due = [key for key in due if has_room(self.parked[key][0].job._task_queue)]
            return min(due, key=self._due_at.__getitem__, default=None)

    def resume(self, key: Key) -> Gathering | None:
        """Put parked jobs into a gathering, unless they have been given back meanwhile."""
        with self.lock:
            if not (members := self.parked.get(key)):
                return None
            count = _fitting(members, key[1])
            self._store(key, members[count:])
            return Gathering(members[:count])

    def begin(self, core: Core, gathering: Gathering) -> Call[None]:
        """Return when its jobs are to run, or are parked again."""
        members, (queue, size) = gathering.members, gathering.key
        limit = (yield from self._in_flight(core, members[0])) if members and not _is_full(members, size) else 0
        with self.lock:
            members, calling = gathering.members, self._calling[queue]
            # Two short chunks that share the whole limit would take turns, and so stay short.
            shares_limit = members and calling and 0 < limit <= min(size, calling + len(members))
            if shares_limit and queue not in self._behind_calls and self._may_wait():
                self._behind_calls[queue] = members[0]
                members[0].starts_at += LONGEST_HOLD
                self._store(gathering.key, members + self.parked.get(gathering.key, []))
                gathering.members = []
            for member in gathering.members:
                member.is_in_call = True
                self._calling[queue] += 1

    def close(self, gathering: Gathering) -> list[Member]:
        """Take its jobs, to settle them."""
        with self.lock:
            members, gathering.members, gathering.is_closed = gathering.members, [], True
            self._forget(members)
        return members

    def settled(self, member: Member) -> None:
        self._settled(member)
        if not member.is_in_call:
            return
        with self.lock:
            self._calling[queue := member.job.queue] -= 1
            if self._calling[queue] > 0:
                return
            del self._calling[queue]
            if first := self._behind_calls.pop(queue, None):
                # The jobs that the calls have made room for may come in several replies.
                first.starts_at = max(first.starts_at - LONGEST_HOLD, time.monotonic() + DEFAULT_WAIT)
                self._store(key := (queue, first.size), self.parked.get(key, []))

    def claim_parked(self) -> list[Member]:
        """Return the parked jobs whose leases are due. Pass them to `renew`."""
        soon = time.monotonic() + POLL
        with self.lock:
            return claim(member for members in self.parked.values() for member in members if member.due <= soon)

    def put_back_parked(self, core: Core) -> Call[None]:
        with self.lock:
            members = [member for alike in self.parked.values() for member in alike]
            for key in list(self.parked):
                self._store(key, [])
            self._forget(members)
        while any(member.is_renewing for member in members):
            yield "sleep", POLL / 10
        yield from self.put_back(core, members)

    def put_back(self, core: Core, members: list[Member]) -> Call[None]:
        yield from together(core, [member.put_back(core) for member in members])
        for member in members:
            self.settled(member)

    def _store(self, key: Key, members: list[Member]) -> None:
        """Replace the parked jobs of a key."""
        self._parked_jobs += len(members) - len(self.parked.get(key, ()))
        if members:
            due_at = members[0].fetched_at if _is_full(members, key[1]) else members[0].starts_at
            self.parked[key], self._due_at[key], self.next_due = members, due_at, min(self.next_due, due_at)
        elif self.parked.pop(key, None):
            del self._due_at[key]

    def _forget(self, members: list[Member]) -> None:
        for member in members:
            if self.held.get(member.job.id) is member:
                del self.held[member.job.id]

    def _in_flight(self, core: Core, first: Member) -> Call[int]:
        """The limit of the queue, if it matters now. Otherwise 0."""
        task, size = first.job._task_queue, first.chunking.size
        if not self._calling[first.job.queue] and time.monotonic() < self._next_policy_check.get(task, 0):
            return 0
        self._next_policy_check[task] = time.monotonic() + POLICY_INTERVAL
        try:
            limit = (yield from _features.configured_number(core, first.job.queue, "in-flight")) or 0
        except DisqueError:
            return 0
        if 0 < limit < size:
            warn(task, f"its chunks of {size} never fill, since in-flight counts jobs, and is {limit}")
        return limit


def split(members: Iterable[Member]) -> list[list[Member]]:
    """Divide jobs into calls. Those of one call have the same queue and the same size limit."""
    alike = _by_key(members)
    return [each[start : start + size] for (_, size), each in alike.items() for start in range(0, len(each), size)]


def _by_key(members: Iterable[Member]) -> dict[Key, list[Member]]:
    alike: dict[Key, list[Member]] = defaultdict(list)
    for member in members:
        alike[member.job.queue, member.size].append(member)
    return alike


def _fitting(members: list[Member], size: int) -> int:
    return members[0].chunking.count_within_cost(member.job for member in members[:size])


def _is_full(members: list[Member], size: int) -> bool:
    """The cost of the next job is not known, so it is taken to be that of the dearest."""
    if len(members) >= size or not (most := members[0].chunking.cost):
        return len(members) >= size
    costs = [member.job._cost for member in members]
    return sum(costs) + max(costs) > most


def claim(members: Iterable[Member]) -> list[Member]:
    """Mark jobs for `renew`, so that nobody else renews or settles them. The caller holds the gatherer's lock."""
    claimed = [member for member in members if not member.is_renewing]
    for member in claimed:
        member.is_renewing = True
    return claimed


def renew(core: Core, claimed: list[Member]) -> Call[None]:
    try:
        yield from together(core, [member.renew(core) for member in claimed])
    finally:
        for member in claimed:
            member.is_renewing = False
