"""Finds the worker processes that do no work, because jobs that may never end take all their slots.

A process keeps fetching while it has a slot that any of its tasks may use. So the time since its last fetch covers
every limit on its slots. docs/internals/workers.md has the rule, which the Node.js package follows too.
"""

import math
from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from .._tasks import _partitions
from ._supervised import Child

#: A process is stuck after so many seconds in which it has not fetched, and no job has begun, ended or made progress.
STUCK_AFTER = 300.0


class Stuck(NamedTuple):
    active_at: float
    #: The task and the start of each running job.
    jobs: list[tuple[str, float]]


def find(child: Child, now: float) -> Stuck | None:
    """A job with a time limit is meant to take that long, and frees its slot by then."""
    running = [each for each in child.table.records() if each.is_running and each.key not in child.hung]
    if not running or any(each.deadline < math.inf for each in running):
        return None
    active_at = max(child.table.active_at, *(each.started_at for each in running))
    if now < active_at + STUCK_AFTER:
        return None
    return Stuck(active_at, [(_partitions.task_of(each.queue, child.partitioned), each.started_at) for each in running])


def describe(processes: Sequence[Stuck], now: float) -> str:
    """The reason, and a line for each task. The one that has run longest comes first."""
    starts: defaultdict[str, list[float]] = defaultdict(list)
    for task, started_at in sorted((job for each in processes for job in each.jobs), key=lambda job: job[1]):
        starts[task].append(started_at)
    idle = now - max(each.active_at for each in processes)
    lines = [f"{task}: {len(times)} running, the oldest for {now - times[0]:.0f} s" for task, times in starts.items()]
    return "\n".join([f"no work for {idle:.0f} s: jobs without a time limit take all slots", *lines])
