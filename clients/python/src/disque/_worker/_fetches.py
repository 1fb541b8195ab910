"""Decides when a worker process sends GETJOB, for which queues and for how many jobs.

It leases no job that it cannot start: an open fetch reserves its slots, and its places within the limits of its queues.
One fetch is open at a time, and the slots that become free meanwhile share the next. A second one opens only for queues
that the first has left out. A worker with partitioned tasks needs several fetches, which `_sources` plans.
"""

import time
from collections import Counter
from dataclasses import dataclass, field
from typing import Any

from .._work import WAIT
from ..jobs import Job
from ._delivery import Delivery
from ._registry import Functions
from ._sources import LARGEST_BATCH, Limit, Source, Sources, Turn


@dataclass(eq=False)
class Fetch:
    queues: list[str]
    count: int
    limits: set[Limit]
    #: The queues for which no other fetch is needed while this one is open.
    covered: list[str]
    #: In an isolator, the suspect that takes the place of the GETJOB.
    jobs: list[Job] = field(default_factory=list)
    began_at: float = field(default_factory=time.monotonic)
    #: In a worker with partitioned tasks, the turn that it stands for.
    turn: Turn | None = None

    @property
    def wait(self) -> float:
        """The seconds for which it blocks."""
        return self.turn.wait if self.turn else WAIT

    @property
    def names(self) -> list[str]:
        """Its queues, or its pattern."""
        return self.queues[1:] if self.turn and self.turn.source.is_pattern else self.queues

    @property
    def words(self) -> list[str]:
        """What follows FROM. The server reads `pattern NAME` as a pattern, unless a third word follows."""
        is_ambiguous = len(self.queues) == 2 and str(self.queues[0]).lower() == "pattern"
        is_pattern = self.turn and self.turn.source.is_pattern
        return [*self.queues, self.queues[1]] if is_ambiguous and not is_pattern else self.queues


class Fetches:
    """Tracks the open GETJOBs and the slots that they reserve. The caller must hold the worker's lock."""

    def __init__(self, functions: Functions[Any]) -> None:
        self._functions = functions
        self.slots = 0
        #: In an asyncio worker, how many of the slots may run plain functions, if not all.
        self.threads: int | None = None
        self.open: set[Fetch] = set()
        #: The jobs that take a slot, with the limits that they count against.
        self._holders: dict[Delivery, list[Limit]] = {}
        #: The places that jobs have taken or fetches have reserved.
        self._taken: Counter[Limit] = Counter()
        #: It grows only while there is a backlog, so that a few jobs spread over all processes.
        self._batch = 1
        #: The sources of a worker with partitioned tasks, and the queues and `threads` that they were made for.
        self._sources: Sources | None = None
        self._sources_made_for: object = None
        self._source_of: dict[Delivery, Source] = {}

    @property
    def reserved(self) -> int:
        return sum(fetch.count for fetch in self.open)

    def plan(self, most: float) -> Fetch | None:
        """A fetch for at most so many jobs, if one could start that no open fetch would get."""
        if self._functions._partitioned and (sources := self._current_sources()):
            return self._plan_turn(sources, most)
        has_limits = self.threads or self._functions._concurrency
        if self.open and not has_limits:
            return None
        if (wanted := int(min(self._batch, self.slots - len(self._holders) - self.reserved, most))) < 1:
            return None
        queues = self._functions._fetch_order()
        if not has_limits:
            return Fetch(queues, wanted, set(), queues)
        by_queue = {queue: self._limits_of(queue) for queue in queues}
        queues = [queue for queue in queues if all(self._room(limit) > 0 for limit in by_queue[queue])]
        if not set(queues).difference(*(fetch.covered for fetch in self.open)):
            return None
        limits = {limit for queue in queues for limit in by_queue[queue]}
        count = min([wanted, *map(self._room, limits)])
        # A small limit must not slow down the other queues, so they get another fetch.
        return Fetch(queues, count, limits, [queue for queue in queues if count == wanted or by_queue[queue]])

    def begin(self, fetch: Fetch) -> None:
        self.open.add(fetch)
        if fetch.turn and self._sources:
            self._sources.begin(fetch.turn, fetch.began_at)
        for limit in fetch.limits:
            self._taken[limit] += fetch.count

    def end(self, fetch: Fetch, deliveries: list[Delivery], jobs: int) -> None:
        """There are fewer `deliveries` than `jobs` if some of those share a chunk."""
        self.open.remove(fetch)
        for limit in fetch.limits:
            self._taken[limit] -= fetch.count
        for delivery in deliveries:
            self._holders[delivery] = self._limits_of(delivery.job._task_queue) if fetch.limits else []
            for limit in self._holders[delivery]:
                self._taken[limit] += 1
        if fetch.turn and self._sources:
            self._sources.end(fetch.turn, jobs, fetch.began_at, time.monotonic())
            for delivery in deliveries:
                self._source_of[delivery] = fetch.turn.source
                self._sources.occupy(fetch.turn.source, delivery.job._task_queue)
        elif jobs < fetch.count:
            self._batch = 1
        else:
            self._batch = min(max(self._batch, 2 * fetch.count), LARGEST_BATCH)

    def has_room(self, task: str) -> bool:
        """Whether a job of the task could start in a place that no fetch has reserved."""
        is_free = len(self._holders) + self.reserved < self.slots
        return is_free and all(self._room(limit) > 0 for limit in self._limits_of(task))

    def places_held(self, task: str) -> int:
        return sum(delivery.job._task_queue == task for delivery in self._holders)

    def add_beside(self, chunk: Delivery, call: Delivery) -> None:
        """Give a free slot to a call that has waited in the slot of a chunk."""
        task = call.job._task_queue
        self._holders[call] = self._limits_of(task)
        self._taken.update(self._holders[call])
        if self._sources and (source := self._source_of.get(chunk)):
            self._source_of[call] = source
            self._sources.occupy(source, task)

    def pass_on(self, delivery: Delivery, successor: Delivery) -> None:
        """Give the slot of a chunk's call to its next call."""
        self._holders[successor] = self._holders.pop(delivery, [])
        if source := self._source_of.pop(delivery, None):
            self._source_of[successor] = source

    def release(self, delivery: Delivery) -> None:
        """Free the job's slot, if it still has one."""
        for limit in self._holders.pop(delivery, ()):
            self._taken[limit] -= 1
        if self._sources and (source := self._source_of.pop(delivery, None)):
            self._sources.release(source, delivery.job._task_queue, time.monotonic() - delivery.fetched_at)

    def _current_sources(self) -> Sources | None:
        """`None` if no partitioned task is served. Tasks can be added while the worker runs."""
        queues = self._functions._queues()
        if (queues, self.threads) != self._sources_made_for:
            partitioned = [queue for queue in queues if queue in self._functions._partitioned]
            self._sources = Sources(queues, partitioned, self._limits_of, self.slots) if partitioned else None
            self._sources_made_for = queues, self.threads
        return self._sources

    def _plan_turn(self, sources: Sources, most: float) -> Fetch | None:
        if (free := int(min(self.slots - len(self._holders) - self.reserved, most))) < 1:
            return None
        if not (turn := sources.next_turn(lambda limit: self._room(limit) if limit else free, time.monotonic())):
            return None
        source = turn.source
        if source.is_pattern:
            queues = ["PATTERN", f"{source.queues[0]}/*"]
        else:
            queues = self._functions._fetch_order(source.queues, source.rank)
        return Fetch(queues, turn.count, {limit for limit in source.limits if limit}, queues, turn=turn)

    def _room(self, limit: Limit) -> int:
        return limit.size - self._taken[limit]

    def _limits_of(self, queue: str) -> list[Limit]:
        concurrency, task = self._functions._concurrency.get(queue), self._functions._tasks.get(queue)
        limits = [Limit(queue, concurrency)] if concurrency else []
        return [*limits, Limit(None, self.threads)] if self.threads and task and task._needs_thread else limits
