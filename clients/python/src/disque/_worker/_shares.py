"""Shares a worker's slots among its tasks, by the order in which a GETJOB lists them.

docs/internals/workers.md has the rules, which all packages follow.
"""

import math
import time
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from ._entries import Entry
from ._registry import Functions

#: After a job of more seconds than these, its task comes last for as long again, up to `LONGEST_REST`.
LONG_JOB = 0.1
LONGEST_REST = 5.0
#: Seconds after its turn for which slots are kept for a task.
ACTIVE = 5.0


@dataclass
class Share:
    running: int = 0
    #: When its last job has begun, or its rest ends.
    turn_at: float = -math.inf
    #: Its last job came from a partition, so its own queue is listed first.
    was_partition: bool = False


class Shares:
    def __init__(self, functions: Functions[Any]) -> None:
        self._functions = functions
        self._of: defaultdict[str, Share] = defaultdict(Share)

    def occupy(self, task: str, *, is_partition: bool) -> None:
        share = self._of[task]
        share.running, share.was_partition = share.running + 1, is_partition
        share.turn_at = max(share.turn_at, time.monotonic())

    def release(self, task: str, began_at: float) -> None:
        share, now = self._of[task], time.monotonic()
        share.running -= 1
        if now - began_at > LONG_JOB:
            share.turn_at = max(share.turn_at, now + min(now - began_at, LONGEST_REST))

    def order(self, queues: Sequence[str]) -> list[str]:
        """Handlers keep their order and precede tasks, except the partitioned ones that have had less than they."""
        handlers = [queue for queue in queues if queue not in self._functions._taking_turns]
        tasks = sorted((queue for queue in queues if queue in self._functions._taking_turns), key=self._rank)
        if not (handlers and (partitioned := self._functions._partitioned)):
            return handlers + tasks
        running, turns = zip(*map(self._rank, handlers), strict=True)
        ahead = [task for task in tasks if task in partitioned and self._rank(task) < (sum(running), max(turns))]
        return ahead + handlers + [task for task in tasks if task not in ahead]

    def entries(self, queues: Sequence[str], most_jobs: float) -> list[Entry]:
        entries: list[Entry] = []
        for queue in queues:
            own = Entry("QUEUE", queue)
            if chunking := self._functions._chunking.get(queue):
                own = Entry("QUEUE", queue, int(min(chunking.size, most_jobs)), chunking.cost)
            if queue in self._functions._partitioned:
                both = [own, own._replace(kind="PATTERN", name=f"{queue}/*")]
                entries += both if self._of[queue].was_partition else reversed(both)
            else:
                entries.append(own)
        return entries

    def is_outnumbered(self, task: str, free: int) -> bool:
        """Whether another task holds as many slots as this one would with all the free ones."""
        own = self._of[task]
        return any(other.running >= own.running + free for other in self._of.values())

    def kept(self, slots: int) -> int:
        """How many of the free slots are only for the tasks that `lack` some."""
        if slots < 10 or not self._functions._partitioned:
            return 0
        since = time.monotonic() - ACTIVE
        return max((self.lack(task, slots) for task, share in self._of.items() if share.turn_at > since), default=0)

    def lack(self, task: str, slots: int) -> int:
        """How many more slots the task needs to have a tenth of all."""
        return max(0, min(slots // 10, self._functions._concurrency.get(task, slots)) - self._of[task].running)

    def _rank(self, task: str) -> tuple[int, float]:
        share = self._of[task]
        return share.running, share.turn_at
