"""Decides which queues a GETJOB may name, so that a worker process leases no job that it cannot start."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from ._delivery import Delivery
from ._registry import Functions
from .jobs import Job

QueueFilter = Callable[[str], bool]


@dataclass(eq=False)
class Fetch:
    """A GETJOB for one job."""

    queues: list[str]
    #: In an isolator, the suspect that takes the place of the GETJOB.
    jobs: list[Job] = field(default_factory=list)
    began_at: float = field(default_factory=time.monotonic)


class Fetches:
    """An open fetch reserves a place in each of its queues that has a `concurrency`. The caller holds a lock."""

    def __init__(self, functions: Functions[Any]) -> None:
        self._functions = functions
        self._limits = functions._concurrency
        self.open: set[Fetch] = set()
        #: By queue, the places that fetches have reserved or jobs have taken.
        self._taken: Counter[str] = Counter()
        self._reserved: dict[Fetch, list[str]] = {}
        self._holders: set[Delivery] = set()

    def available(self, is_wanted: QueueFilter | None) -> list[str]:
        """The queues of which another job could start, in the order in which to serve them."""
        queues = self._functions._fetch_order()
        if self._limits:
            queues = [each for each in queues if each not in self._limits or self._taken[each] < self._limits[each]]
        return list(filter(is_wanted, queues)) if is_wanted else queues

    def are_awaited(self, queues: list[str]) -> bool:
        """Whether open fetches would get the next job of each of these queues."""
        return not set(queues).difference(*(fetch.queues for fetch in self.open))

    def begin(self, fetch: Fetch) -> None:
        self.open.add(fetch)
        if self._limits:
            self._reserved[fetch] = [queue for queue in fetch.queues if queue in self._limits]
            self._taken.update(self._reserved[fetch])

    def end(self, fetch: Fetch, delivery: Delivery | None) -> None:
        self.open.remove(fetch)
        if self._limits:
            self._taken.subtract(self._reserved.pop(fetch, ()))
            if delivery and delivery.job.queue in self._limits:
                self._holders.add(delivery)
                self._taken[delivery.job.queue] += 1

    def release(self, delivery: Delivery) -> None:
        """Free the job's place, if it still has one."""
        if delivery in self._holders:
            self._holders.remove(delivery)
            self._taken[delivery.job.queue] -= 1
