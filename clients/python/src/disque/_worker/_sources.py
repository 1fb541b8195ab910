"""Shares the slots of a worker with partitioned tasks among its GETJOBs.

A GETJOB takes either names or one pattern, and reserves its slots while it blocks. So the queues are split into
sources, each with at most one open fetch, which take turns while slots are scarce:

- A shared limit is scarce for `WAIT` seconds after a fetch has reserved its last place.
- A fetch for one job blocks for `WAIT` seconds if none of its limits is scarce. Any other blocks only for a turn.
- After a fetch, a source rests, unless it has found a job waiting. It is due again when that rest has ended.
- Of the due sources, the one with the fewest running jobs gets the next free slot. Among equals, it is the one that
  has used the least slot time.
- A source that has shown no backlog and is not due comes last. It takes no scarce place while another source is
  fetching from a backlog.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from .._work import WAIT

#: The most jobs of one GETJOB. If the process dies before it has read the reply, they wait for their leases to end.
LARGEST_BATCH = 16
#: Seconds for which a fetch blocks while sources take turns: if the worker has jobs, and if it is idle.
BUSY_TURN = 0.05
IDLE_TURN = 0.25
#: A source's next turn is due after so many times as long as its last fetch has blocked, up to `BUSY_TURN`.
REST = 9
#: Seconds for which a source counts as active after its last job.
ACTIVE = 5.0
#: A fetch that gets a job within so many seconds has found it waiting, and is followed by no rest.
PROMPT = BUSY_TURN / 2
#: The most seconds of slot time that a source must make up for, so that one long job does not hold it back for long.
LONGEST_LEAD = 5.0


class Limit(NamedTuple):
    """How many jobs may run at once: of one task or queue, or with `None`, of all tasks that need a thread."""

    queue: str | None
    size: int


@dataclass
class Share:
    """What one task has had of its source's slots."""

    running: int = 0
    used: float = 0.0


@dataclass(eq=False)
class Source:
    """The partitions of one task, or all named queues that have the same limits."""

    queues: list[str]
    #: The limits that its jobs count against. `None` stands for the worker's slots.
    limits: frozenset[Limit | None]
    is_pattern: bool
    #: How many jobs it asks for next. It doubles with each fetch that gets all it has asked for.
    batch: int = 1
    due: float = -math.inf
    active_until: float = -math.inf
    #: How long its open fetch blocks, if it has one.
    open_wait: float | None = None
    #: The slots that its jobs take now.
    running: int = 0
    #: Its virtual time, as in start-time fair queuing: the seconds for which its jobs have taken slots.
    used: float = 0.0
    shares: defaultdict[str, Share] = field(default_factory=lambda: defaultdict(Share))
    #: The virtual time of its tasks. No task is behind it, so none saves up time while it has no jobs.
    clock: float = 0.0

    def rank(self, task: str) -> tuple[int, float]:
        """A fetch names the lowest first. So a task with quick jobs need not alternate with one with long jobs."""
        share = self.shares[task]
        return share.running, max(share.used, self.clock)

    @property
    def is_fetching_backlog(self) -> bool:
        return self.batch > 2 and self.open_wait is not None and self.open_wait < WAIT


@dataclass
class Turn:
    source: Source
    count: int
    wait: float
    #: The shared limits whose last places it reserves.
    exhausted: set[Limit | None]


class Sources:
    def __init__(
        self, queues: Sequence[str], partitioned: Sequence[str], limits_of: Callable[[str], Sequence[Limit]], slots: int
    ) -> None:
        self._slots = slots
        by_limits: dict[frozenset[Limit | None], list[str]] = {}
        for queue in queues:
            by_limits.setdefault(frozenset([None, *limits_of(queue)]), []).append(queue)
        self._all = [Source(names, limits, is_pattern=False) for limits, names in by_limits.items()]
        self._all += [Source([task], frozenset([None, *limits_of(task)]), is_pattern=True) for task in partitioned]
        users = Counter(limit for source in self._all for limit in source.limits)
        self._shared = {limit for limit, count in users.items() if count > 1}
        self._scarce_until = dict.fromkeys(users, -math.inf)
        self._busy_until = -math.inf

    def next_turn(self, room: Callable[[Limit | None], int], now: float) -> Turn | None:
        """The fetch that is to open next, if any. `room` returns the free places of a limit."""
        ready = [each for each in self._all if each.open_wait is None and min(map(room, each.limits)) > 0]
        rests = {each: self._rest_left(each, now) for each in ready}
        resting = {each for each in ready if each.batch == 1 and rests[each]}
        ready.sort(key=lambda each: (each in resting, rests[each], each.running, each.used, each.due))
        for source in ready:
            count = min(source.batch, *map(room, source.limits))
            if rival := next((each for each in ready if each is not source and each.batch > 1), None):
                count = min(count, max(1, (room(None) + rival.running - source.running + 1) // 2))
            exhausted = {limit for limit in source.limits & self._shared if room(limit) == count}
            scarce = exhausted | {limit for limit in source.limits if now < self._scarce_until[limit]}
            if source in resting and any(each.is_fetching_backlog and each.limits & scarce for each in self._all):
                continue
            if count == 1 and not scarce:
                return Turn(source, count, WAIT, exhausted)
            is_busy = now < self._busy_until or any(other.batch > 1 for other in self._all)
            return Turn(source, count, BUSY_TURN if is_busy else IDLE_TURN, exhausted)
        return None

    def begin(self, turn: Turn, now: float) -> None:
        turn.source.open_wait = turn.wait
        self._scarce_until.update(dict.fromkeys(turn.exhausted, now + WAIT))

    def end(self, turn: Turn, jobs: int, began_at: float, now: float) -> None:
        source = turn.source
        source.batch = min(2 * source.batch, LARGEST_BATCH) if jobs >= turn.count else 1
        waited = min(now - began_at, BUSY_TURN)
        latest = max(each.used for each in self._all)
        if jobs:
            self._busy_until, source.active_until = now + WAIT, now + ACTIVE
        # A source saves up no time while it has no jobs.
        source.used = source.used + waited if jobs else latest
        rest = 0 if jobs and waited < PROMPT else self._rest(source, now) * waited
        if source.used + rest < latest:  # It pays with its credit, or one slow fetch would end its turn.
            source.used, rest = source.used + rest, 0
        source.open_wait, source.due = None, now + rest

    def occupy(self, source: Source, task: str) -> None:
        """A job of the source takes a slot, until `release`."""
        source.running += 1
        share = source.shares[task]
        share.running += 1
        share.used = source.clock = max(share.used, source.clock)

    def release(self, source: Source, task: str, seconds: float) -> None:
        share = source.shares[task]
        share.running -= 1
        share.used += min(seconds, LONGEST_LEAD)
        source.running -= 1
        source.used += seconds
        for each in self._all:
            each.used = max(each.used, source.used - LONGEST_LEAD)

    def _rest_left(self, source: Source, now: float) -> float:
        """Active sources keep a tenth of the places even while all of them rest, or a long job would take those."""
        if now >= source.due:
            return 0
        waiting = sum(each.open_wait is not None and now < each.active_until for each in self._all)
        keeps_place = now < source.active_until and waiting < self._places(source) // (REST + 1)
        return 0 if keeps_place else source.due - now

    def _places(self, source: Source) -> int:
        return min([self._slots, *(limit.size for limit in source.limits if limit)])

    def _rest(self, source: Source, now: float) -> float:
        """A rate allows no burst, so what a queue misses during a rest is lost.

        Therefore the active sources rest only as much as keeps their waiting within a tenth of the places.
        """
        if now >= source.active_until:
            return REST
        rivals = sum(each is not source and each.batch <= 2 and now < each.active_until for each in self._all)
        return min(max((REST + 1) * (rivals + 1) / self._places(source) - 1, 0), REST)
