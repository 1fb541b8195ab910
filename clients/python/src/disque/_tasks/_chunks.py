"""The rules of chunks: how many jobs one call of a task gets, and what the call's result means for each job.

Workers use these rules, and so does `capture`, which runs tasks in an application's tests.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import timedelta
from typing import Any, NamedTuple

from .._client._options import MAX_COST, Duration, seconds
from .._work import NeedsNewerWorker, is_at_most_once
from ..cancellation import Cancellation, Reason
from ..jobs import Job

MAX_SIZE = 1000
#: Seconds after its first job at which a chunk starts although it is not full.
DEFAULT_WAIT = 0.1
#: Each failure of a job divides the size of its chunks by this, so that a bad job soon runs alone. With `chunk=100`,
#: its attempts run in chunks of at most 100, 25, 6 and 1.
SIZE_DIVISOR = 4


class Chunking(NamedTuple):
    """The options `chunk`, `chunk_wait` and `chunk_cost` of a task."""

    size: int
    wait: float
    cost: int | None = None

    def size_for(self, job: Job) -> int:
        """Return the size of the largest chunk that the job may join."""
        # An at-most-once job cannot run again, so it must not fail because of another job in its chunk.
        if is_at_most_once(job):
            return 1
        failures = min(job.failures, MAX_SIZE)  # This only keeps the power small.
        return max(1, self.size // int(SIZE_DIVISOR**failures))

    def count_within_cost(self, jobs: Iterable[Job]) -> int:
        """Return how many of the first jobs together cost at most `chunk_cost`. The very first job always counts."""
        count = total = 0
        for job in jobs:
            total += job._cost
            if count > 0 and total > (self.cost or math.inf):
                break
            count += 1
        return count


def declare(size: object, wait: Duration | None, cost: int | None) -> Chunking | None:
    """Check the chunk options of a task. Return `None` if it has none."""
    if size is None:
        if wait is not None or cost is not None:
            raise TypeError(f"{'chunk_cost' if wait is None else 'chunk_wait'} needs the option chunk")
        return None
    if type(size) is not int or not 1 <= size <= MAX_SIZE:
        raise ValueError(f"chunk must be a whole number from 1 to {MAX_SIZE}, not {size!r}")
    if cost is not None and (type(cost) is not int or not 1 <= cost <= MAX_COST):
        raise ValueError(f"chunk_cost must be a whole number from 1 to {MAX_COST}, not {cost!r}")
    if wait is None:
        return Chunking(size, DEFAULT_WAIT, cost)
    if not isinstance(wait, (int, float, timedelta)) or not 0 <= seconds(wait) < math.inf:
        raise ValueError(f"chunk_wait must be a number of seconds, not {wait!r}")
    return Chunking(size, seconds(wait), cost)


def check_lease(options: Mapping[str, Any]) -> None:
    if (lease := options.get("retry")) is not None and not lease:
        raise ValueError("a task with chunk cannot have a lease of 0, since one bad job would end its whole chunk")


class Ending(NamedTuple):
    """How one job of a chunk has ended: with a result or with an error."""

    result: object = None
    error: BaseException | None = None
    #: The task has raised the error for a whole chunk of several jobs, so another job may be to blame.
    is_shared: bool = False


@dataclass
class ChunkCall:
    """One call of a chunked task."""

    jobs: Sequence[Job]
    #: The jobs whose bodies are no valid items for the task, by ID, each with its error. The task does not get them.
    misfits: dict[str, BaseException] = field(default_factory=dict)

    @property
    def included(self) -> list[Job]:
        """The jobs that the task gets."""
        return [job for job in self.jobs if job.id not in self.misfits]

    def endings(self, results: Any, error: BaseException | None) -> list[Ending]:
        """Return the ending of each job, after the task has returned `results` or raised `error`.

        `results` has a value or an exception for each included job. It is `None` if a hook has suppressed an error.
        """
        count = len(self.jobs) - len(self.misfits)
        if error is not None:
            is_shared = count > 1 and not isinstance(error, NeedsNewerWorker)
            of_included = [Ending(error=error, is_shared=is_shared)] * count
        else:
            values = results or [None] * count
            of_included = [Ending(error=each) if isinstance(each, BaseException) else Ending(each) for each in values]
        rest = iter(of_included)
        return [Ending(error=self.misfits[job.id]) if job.id in self.misfits else next(rest) for job in self.jobs]


class _CallCancellation(Cancellation):
    """Cancels a whole call, at a time limit or a shutdown, and with it each of its jobs."""

    def __init__(self, jobs: Sequence[Job]) -> None:
        super().__init__()
        self._jobs = jobs

    def set(self, reason: Reason) -> None:
        super().set(reason)
        for job in self._jobs:
            job.cancellation.set(reason)


def stand_in(jobs: Sequence[Job]) -> Job:
    """Return one job that represents the whole chunk, because hooks and `current_job` expect a single job.

    It is a copy of the first job, with the cancellation of the whole call.
    """
    first = jobs[0]
    job = replace(first)._with_failures(first.failures)._of_task(first._task_queue)
    job.__dict__.update(_call=ChunkCall(jobs), _cancellation=_CallCancellation(jobs))
    return job


def call_of(job: Job) -> ChunkCall:
    """Return the call that a job from `stand_in` represents."""
    call: ChunkCall = job.__dict__["_call"]
    return call
