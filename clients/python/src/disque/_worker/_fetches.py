"""Decides when a worker process sends GETJOB, for which queues and for how many jobs.

It leases no job that it cannot start: an open fetch reserves its slots, and its places within the limits of its queues.
One fetch is open at a time, and the slots that become free meanwhile share the next. A second one opens only for queues
that the first has left out. A chunk needs one slot, however many jobs it has.
"""

import time
from collections import Counter
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from ..jobs import Job
from ._delivery import Delivery
from ._entries import Entry
from ._registry import Functions
from ._shares import Shares

#: The most jobs of one GETJOB. If the process dies before it has read the reply, they wait for their leases to end.
LARGEST_BATCH = 16


class Limit(NamedTuple):
    """How many jobs may run at once: of one task or queue, or with `None`, of all tasks that need a thread."""

    queue: str | None
    size: int


@dataclass(eq=False)
class Fetch:
    entries: list[Entry]
    count: int
    limits: set[Limit] = field(default_factory=set)
    #: The queues for which no other fetch is needed while this one is open, and whether those are all.
    covered: list[str] = field(default_factory=list)
    covers_all: bool = False
    #: Its slots are among those that `Shares` keeps.
    is_for_kept: bool = False
    #: In an isolator, the suspect that takes the place of the GETJOB.
    jobs: list[Job] = field(default_factory=list)
    began_at: float = field(default_factory=time.monotonic)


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
        self._shares = Shares(functions)
        #: The tasks that had jobs in the last reply.
        self._last_served: set[str] = set()

    @property
    def reserved(self) -> int:
        return sum(fetch.count for fetch in self.open)

    @property
    def expected_jobs(self) -> int:
        return sum(max(fetch.count, *(entry.chunk for entry in fetch.entries)) for fetch in self.open)

    def plan(self, most: float) -> Fetch | None:
        """A fetch for at most so many jobs, if one could start that no open fetch would get."""
        if any(fetch.covers_all for fetch in self.open):
            return None
        free = self.slots - len(self._holders) - self.reserved
        if (wanted := int(min(self._batch, free, most))) < 1:
            return None
        queues = served = self._shares.order(self._functions._queues())
        kept = self._shares.kept(self.slots) - sum(fetch.count for fetch in self.open if fetch.is_for_kept)
        if free <= kept:
            queues = [queue for queue in queues if self._shares.lack(queue, self.slots)]
        else:
            wanted = min(wanted, free - kept)
        if any(self._shares.is_outnumbered(task, free) for task in self._last_served):
            wanted = 1
        queues, limits, count, covered = self._within_limits(queues, wanted)
        if not set(queues).difference(*(fetch.covered for fetch in self.open)):
            return None
        entries = self._shares.entries(queues, most)
        return Fetch(entries, count, limits, covered, len(covered) == len(served), free <= kept)

    def begin(self, fetch: Fetch) -> None:
        self.open.add(fetch)
        for limit in fetch.limits:
            self._taken[limit] += fetch.count

    def end(self, fetch: Fetch, deliveries: list[Delivery], jobs: int) -> None:
        """The `jobs` of a chunk are not among the `deliveries`. They get their slot when they are due."""
        self.open.remove(fetch)
        for limit in fetch.limits:
            self._taken[limit] -= fetch.count
        for delivery in deliveries:
            self.occupy(delivery)
        self._last_served = {delivery.job._task_queue for delivery in deliveries}
        if deliveries or not jobs:
            self._batch = 1 if jobs < fetch.count else min(max(self._batch, 2 * fetch.count), LARGEST_BATCH)

    def has_room(self, task: str) -> bool:
        """Whether a job of the task could start in a place that no fetch has reserved."""
        is_free = len(self._holders) + self.reserved < self.slots
        return is_free and all(self._room(limit) > 0 for limit in self._limits_of(task))

    def occupy(self, delivery: Delivery) -> None:
        task = delivery.job._task_queue
        self._holders[delivery] = self._limits_of(task)
        for limit in self._holders[delivery]:
            self._taken[limit] += 1
        self._shares.occupy(task, is_partition=task != delivery.job.queue)

    def pass_on(self, delivery: Delivery, successor: Delivery) -> None:
        """Give the slot of a chunk's call to its next call."""
        if delivery in self._holders:
            self._holders[successor] = self._holders.pop(delivery)
        else:
            self.occupy(successor)

    def release(self, delivery: Delivery) -> None:
        """Free the job's slot, if it still has one."""
        if (limits := self._holders.pop(delivery, None)) is not None:
            for limit in limits:
                self._taken[limit] -= 1
            self._shares.release(delivery.job._task_queue, delivery.fetched_at)

    def _within_limits(self, queues: list[str], wanted: int) -> tuple[list[str], set[Limit], int, list[str]]:
        """Return the queues that have room, their limits, the count that those allow, and the queues that it covers."""
        if not (self.threads or self._functions._concurrency):
            return queues, set(), wanted, queues
        by_queue = {queue: self._limits_of(queue) for queue in queues}
        queues = [queue for queue in queues if all(self._room(limit) > 0 for limit in by_queue[queue])]
        limits = {limit for queue in queues for limit in by_queue[queue]}
        count = min([wanted, *map(self._room, limits)])
        # A small limit must not slow down the other queues, so they get another fetch.
        return queues, limits, count, [queue for queue in queues if count == wanted or by_queue[queue]]

    def _room(self, limit: Limit) -> int:
        return limit.size - self._taken[limit]

    def _limits_of(self, queue: str) -> list[Limit]:
        concurrency, task = self._functions._concurrency.get(queue), self._functions._tasks.get(queue)
        limits = [Limit(queue, concurrency)] if concurrency else []
        return [*limits, Limit(None, self.threads)] if self.threads and task and task._needs_thread else limits
