"""Fills the chunks of a worker process.

The worker's own fetches reserve a slot for each job. The jobs of one reply with the same queue and size share one of
those slots, where they form a *gathering*. That takes over the jobs that have waited for it, and fetches those that the
server has ready. If it is then neither full nor due, its jobs are *parked*, and the slot is free again. Parked jobs
join the next gathering, or get a slot of their own when they are due.
"""

import math
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from operator import attrgetter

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

#: Fetches up to so many jobs of a queue, without blocking. Returns `None` if the process may fetch no more.
FetchMore = Callable[[Core, str, int], Call[list[Member] | None]]
#: The queue and the size of a gathering.
Key = tuple[str, int]


class Gathering:
    """The jobs that one slot holds, oldest first."""

    def __init__(self, members: list[Member], key: Key | None = None) -> None:
        self.members = members
        self.first = members[0].job
        self.key = key or (self.first.queue, members[0].size)
        #: Its jobs have been given an outcome, so it takes no more.
        self.is_closed = False


class Gatherer:
    def __init__(self, fetch_more: FetchMore, may_wait: Callable[[], bool], settled: Callable[[Member], None]) -> None:
        self._fetch_more = fetch_more
        self._may_wait = may_wait
        self._settled = settled
        self.slots = 0
        #: Guards the following, and the members of every gathering.
        self.lock = threading.Lock()
        #: The jobs that have no outcome yet, by ID.
        self.held: dict[str, Member] = {}
        self.parked: dict[Key, list[Member]] = {}
        self._parked_jobs = 0
        #: No parked jobs are due before this time.
        self.next_due = math.inf
        self._filling: dict[Key, set[Gathering]] = {}
        #: By queue: how many jobs are in calls, and the first of the jobs that wait for their end.
        self._calling: Counter[str] = Counter()
        self._behind_calls: dict[str, Member] = {}
        self._next_policy_check: dict[str, float] = {}

    def open(self, members: Iterable[Member]) -> list[Gathering]:
        """Put the jobs of one fetch into as few gatherings as possible."""
        gatherings = list(map(Gathering, split(members)))
        with self.lock:
            for each in gatherings:
                self._filling.setdefault(each.key, set()).add(each)
        return gatherings

    def find_due(self, has_room: Callable[[str], bool]) -> Key | None:
        """The parked jobs that are to get a slot now. `has_room` is asked for their task."""
        now = time.monotonic() if self._may_wait() else math.inf
        if now < self.next_due:
            return None
        with self.lock:
            firsts = {key: members[0] for key, members in self.parked.items() if key not in self._filling}
            self.next_due = min((first.starts_at for first in firsts.values()), default=math.inf)
            due = [key for key, first in firsts.items() if first.starts_at <= now and has_room(first.job._task_queue)]
            return min(due, key=lambda key: firsts[key].starts_at, default=None)

    def resume(self, key: Key) -> Gathering | None:
        """Put parked jobs into a gathering, unless another has taken them meanwhile."""
        with self.lock:
            if not (members := self._unpark(key, key[1])):
                return None
            self._filling.setdefault(key, set()).add(gathering := Gathering(members, key))
            return gathering

    def fill(self, core: Core, gathering: Gathering) -> Call[None]:
        """Return when its jobs are to run, or are parked."""
        may_wait, limit, (queue, size) = True, 0, gathering.key
        # It fetches once even if it is due, or a backlog would not fill it.
        while room := self._take_parked(gathering):
            members = yield from self._fetch_more(core, queue, room)
            yield from self._add(core, gathering, members or [])
            may_wait = members is not None
            if not members or any(first.starts_at <= time.monotonic() for first in gathering.members[:1]):
                break
        if 0 < len(members := gathering.members) < size:
            limit = yield from self._in_flight(core, members[0])
        with self.lock:
            self._join_parked(gathering)
            self._stop_filling(gathering)
            if not (may_wait and self._park(gathering, limit)):
                for member in gathering.members:
                    member.is_in_call = True
                    self._calling[queue] += 1

    def close(self, gathering: Gathering) -> list[Member]:
        """Take its jobs, to settle them."""
        with self.lock:
            members, gathering.members, gathering.is_closed = gathering.members, [], True
            self._stop_filling(gathering)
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
                self.next_due = min(self.next_due, first.starts_at)

    def claim_parked(self) -> list[Member]:
        """Return the parked jobs whose leases are due. Pass them to `renew`."""
        soon = time.monotonic() + POLL
        with self.lock:
            return claim(member for members in self.parked.values() for member in members if member.due <= soon)

    def put_back_parked(self, core: Core) -> Call[None]:
        with self.lock:
            members = [member for key in list(self.parked) for member in self._unpark(key, key[1])]
            self._forget(members)
        while any(member.is_renewing for member in members):
            yield "sleep", POLL / 10
        yield from self._put_back(core, members)

    def _put_back(self, core: Core, members: list[Member]) -> Call[None]:
        yield from together(core, [member.put_back(core) for member in members])
        for member in members:
            self.settled(member)

    def _add(self, core: Core, gathering: Gathering, members: list[Member]) -> Call[None]:
        with self.lock:
            if not gathering.is_closed:
                gathering.members += members
                return
        yield from self._put_back(core, members)  # The worker has closed meanwhile.

    def _take_parked(self, gathering: Gathering) -> int:
        """Return how many more jobs it has room for."""
        with self.lock:
            return self._join_parked(gathering)

    def _join_parked(self, gathering: Gathering) -> int:
        if gathering.is_closed:
            return 0
        if parked := self._unpark(gathering.key, gathering.key[1] - len(gathering.members)):
            gathering.members = sorted(parked + gathering.members, key=attrgetter("fetched_at"))
        return gathering.key[1] - len(gathering.members)

    def _unpark(self, key: Key, count: int) -> list[Member]:
        members = self.parked.pop(key, [])
        if members[count:]:
            self.parked[key] = members[count:]
        self._parked_jobs -= len(members[:count])
        return members[:count]

    def _park(self, gathering: Gathering, in_flight: int) -> bool:
        members, (queue, size) = gathering.members, gathering.key
        if not (0 < len(members) < size and self._may_wait()):
            return False
        first, calling = members[0], self._calling[queue]
        # Two short chunks that share the whole limit would take turns, and so stay short.
        if calling and 0 < in_flight <= min(size, calling + len(members)) and queue not in self._behind_calls:
            self._behind_calls[queue] = first
            first.starts_at += LONGEST_HOLD
        # Another gathering that is filling takes them over.
        is_due = first.starts_at <= time.monotonic() and gathering.key not in self._filling
        if is_due or self._parked_jobs + len(members) > max(MOST_PARKED, self.slots * size):
            return False
        self.parked[gathering.key], gathering.members = members, []
        self._parked_jobs += len(members)
        self.next_due = min(self.next_due, first.starts_at)
        return True

    def _stop_filling(self, gathering: Gathering) -> None:
        (others := self._filling.get(gathering.key, set())).discard(gathering)
        if not others:
            self._filling.pop(gathering.key, None)
        if parked := self.parked.get(gathering.key):
            self.next_due = min(self.next_due, parked[0].starts_at)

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
            limit = int((yield from core.policies.of(first.job.queue)).get("in-flight", 0))
        except DisqueError:
            return 0
        if 0 < limit < size:
            warn(task, f"its chunks of {size} never fill, since in-flight counts jobs, and is {limit}")
        return limit


def split(members: Iterable[Member]) -> list[list[Member]]:
    """Divide jobs into calls. Those of one call have the same queue and the same size limit."""
    alike: dict[Key, list[Member]] = defaultdict(list)
    for member in members:
        alike[member.job.queue, member.size].append(member)
    return [each[start : start + size] for (_, size), each in alike.items() for start in range(0, len(each), size)]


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
