"""Fills the chunks of a worker process.

The worker's own fetches reserve a slot for each job. The jobs of one reply with the same queue and size then share one
of those slots.

The chunks for the same queue and size form a line. Only the first fetches, and it takes over the jobs of the others.
So the jobs that the worker's own fetches bring meanwhile do not end up in small calls.
"""

import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterable
from itertools import islice

from .._connection._protocol import Call
from .._core import Core
from .._tasks._task_options import warn
from .._work import WAIT
from ..errors import DisqueError
from ._member import Member

#: The most seconds for which a chunk's fetch blocks. In between, it notices a shutdown and the jobs behind it.
LONGEST_FETCH = 0.1
#: Seconds between two looks of a chunk that is not the first in its line.
LINE_POLL = 0.004
#: Seconds for which the chunks of a task do not wait, after its partitions have run out of places.
HURRY = 2.0
#: How many gatherings of a task are remembered, to count its active partitions.
REMEMBERED = 2000
#: Seconds between two checks of a task's `in-flight`.
POLICY_INTERVAL = 60.0

#: Fetches up to so many jobs of a queue within so many seconds. Returns `None` if the process may fetch no more.
FetchMore = Callable[[Core, str, int, float], Call[list[Member] | None]]


class Gathering:
    """The jobs that one slot holds."""

    def __init__(self, members: list[Member]) -> None:
        self.members = members
        #: The job that it has begun with. Another gathering may take it over.
        self.first = members[0].job
        self.queue, self.size = self.first.queue, members[0].size
        #: Its jobs have been given an outcome, so it takes no more.
        self.is_closed = False


class Gatherer:
    def __init__(self, fetch_more: FetchMore, settled: Callable[[Member], None]) -> None:
        self._fetch_more = fetch_more
        self.settled = settled
        #: Guards the lines, and the members of every gathering.
        self.lock = threading.Lock()
        self._lines: dict[tuple[str, int], list[Gathering]] = {}
        #: The jobs that have no outcome yet, by ID.
        self.held: dict[str, Member] = {}
        self._next_policy_check: dict[str, float] = {}
        #: By task: the queues of its latest gatherings, and until when its chunks do not wait.
        self._latest: dict[str, deque[str]] = defaultdict(lambda: deque(maxlen=REMEMBERED))
        self._hurry_until: dict[str, float] = {}

    def open(self, members: Iterable[Member]) -> list[Gathering]:
        """Put the jobs of one fetch into as few gatherings as possible."""
        gatherings = list(map(Gathering, split(members)))
        with self.lock:
            for each in gatherings:
                self._lines.setdefault((each.queue, each.size), []).append(each)
                self._latest[each.first._task_queue].append(each.queue)
        return gatherings

    def hurry(self, task: str, places: int) -> None:
        """Make the chunks of a task start early, if its partitions compete. It holds `places`, and has no free one.

        Fewer partitions than places can each wait in one. If they started early, their small calls would keep all
        places taken, and the chunks would never grow again.
        """
        with self.lock:
            active = set(islice(reversed(self._latest[task]), 2 * places))
            active.update(line[0].queue for line in self._lines.values() if line[0].first._task_queue == task)
            if len(active) >= max(2, places):
                self._hurry_until[task] = time.monotonic() + HURRY

    def fill(self, core: Core, gathering: Gathering) -> Call[None]:
        """Return when it is full or due, or when an earlier one has taken its jobs."""
        try:
            while (first := self._first_if_behind(gathering)) and time.monotonic() < _due(first) + WAIT:
                yield "sleep", LINE_POLL
            yield from self._fetch_until_due(core, gathering)
        finally:
            self._leave_line(gathering)
        if 0 < len(members := gathering.members) < gathering.size:
            yield from self._check_in_flight(core, members[0])

    def close(self, gathering: Gathering) -> list[Member]:
        """Take its jobs, to settle them."""
        with self.lock:
            members, gathering.members, gathering.is_closed = gathering.members, [], True
            for member in members:
                if self.held.get(member.job.id) is member:
                    del self.held[member.job.id]
        self._leave_line(gathering)
        return members

    def _first_if_behind(self, gathering: Gathering) -> Member | None:
        """Its first job, if it waits behind another gathering."""
        with self.lock:
            line = self._lines.get((gathering.queue, gathering.size), [gathering])
            return gathering.members[0] if gathering.members and line[0] is not gathering else None

    def _fetch_until_due(self, core: Core, gathering: Gathering) -> Call[None]:
        if not (first := next(iter(gathering.members), None)):
            return
        # It fetches once even if it is due, or a backlog would not fill it.
        is_due = False
        while (room := self._take_from_line(gathering)) and not is_due:
            is_hurried = time.monotonic() < self._hurry_until.get(first.job._task_queue, 0)
            wait = 0 if is_hurried else min(max(0, _due(first) - time.monotonic()), LONGEST_FETCH)
            members = yield from self._fetch_more(core, gathering.queue, room, wait)
            is_due = members is None or (is_hurried and not members) or time.monotonic() >= _due(first)
            with self.lock:
                if not gathering.is_closed:
                    gathering.members += members or []
                    continue
            for member in members or []:  # The worker has closed meanwhile.
                yield from member.put_back(core)
                self.settled(member)

    def _take_from_line(self, gathering: Gathering) -> int:
        """Return how many more jobs it has room for."""
        with self.lock:
            if not gathering.members:
                return 0
            line = self._lines[gathering.queue, gathering.size]
            for other in line[1:] if line[0] is gathering else []:
                room = gathering.size - len(gathering.members)
                gathering.members += other.members[:room]
                del other.members[:room]
            return max(0, gathering.size - len(gathering.members))

    def _leave_line(self, gathering: Gathering) -> None:
        with self.lock:
            key = gathering.queue, gathering.size
            if gathering in (line := self._lines.get(key, [])):
                line.remove(gathering)
                if not line:
                    del self._lines[key]

    def _check_in_flight(self, core: Core, member: Member) -> Call[None]:
        task, size = member.job._task_queue, member.chunking.size
        if time.monotonic() < self._next_policy_check.get(task, 0):
            return
        self._next_policy_check[task] = time.monotonic() + POLICY_INTERVAL
        try:
            limit = int((yield from core.policies.of(member.job.queue)).get("in-flight", 0))
        except DisqueError:
            return
        if 0 < limit < size:
            warn(task, f"its chunks of {size} never fill, since in-flight counts jobs, and is {limit}")


def split(members: Iterable[Member]) -> list[list[Member]]:
    """Divide jobs into calls. Those of one call have the same queue and the same size limit."""
    alike: dict[tuple[str, int], list[Member]] = defaultdict(list)
    for member in members:
        alike[member.job.queue, member.size].append(member)
    return [each[start : start + size] for (_, size), each in alike.items() for start in range(0, len(each), size)]


def _due(first: Member) -> float:
    return first.fetched_at + first.chunking.wait
