"""The rules of chunks, which workers and captures share. A chunk is the jobs that one call of a task gets."""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import timedelta
from typing import Any, NamedTuple

from .._client._options import MAX_COST, Duration, seconds
from .._work import NeedsNewerWorker, is_at_most_once
from ..cancellation import Cancellation, Reason
from ..jobs import Job

LARGEST = 1000
#: Seconds after its first job at which a chunk starts although it is not full.
DEFAULT_WAIT = 0.1
#: Each failure of a job divides the size of its chunks by this.
SHRINKAGE = 4


class Chunking(NamedTuple):
    """The options `chunk`, `chunk_wait` and `chunk_cost` of a task."""

    size: int
    wait: float
    cost: int | None = None

    def size_for(self, job: Job) -> int:
        """The largest chunk that the job may join. One that cannot run again must not fail for the fault of another."""
        return 1 if is_at_most_once(job) else max(1, self.size // int(SHRINKAGE ** min(job.failures, LARGEST)))

    def fitting(self, jobs: Iterable[Job]) -> int:
        """How many of the first jobs are within `chunk_cost`. One that costs more runs alone."""
        count = total = 0
        for job in jobs:
            if (total := total + job._cost) > (self.cost or math.inf) and count:
                break
            count += 1
        return count


def declare(size: object, wait: Duration | None, cost: int | None) -> Chunking | None:
    """Check the options of a task."""
    if size is None:
        if wait is not None or cost is not None:
            raise TypeError(f"{'chunk_cost' if wait is None else 'chunk_wait'} needs the option chunk")
        return None
    if type(size) is not int or not 1 <= size <= LARGEST:
        raise ValueError(f"chunk must be a whole number from 1 to {LARGEST}, not {size!r}")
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
    """What a call has made of one job."""

    result: object = None
    error: BaseException | None = None
    #: The call has raised the error for several jobs, so this one may not be its cause.
    is_shared: bool = False


@dataclass
class ChunkCall:
    """One call of a chunked task."""

    jobs: Sequence[Job]
    #: Why each job is left out whose body does not fit, by its ID.
    misfits: dict[str, BaseException] = field(default_factory=dict)

    @property
    def included(self) -> list[Job]:
        return [job for job in self.jobs if job.id not in self.misfits]

    def endings(self, results: Any, error: BaseException | None) -> list[Ending]:
        """One for each job. `results` has one for each included job, or is `None` if a hook has suppressed an error."""
        count = len(self.jobs) - len(self.misfits)
        if error is not None:
            endings = [Ending(None, error, count > 1 and not isinstance(error, NeedsNewerWorker))] * count
        else:
            values = results or [None] * count
            endings = [Ending(None, each) if isinstance(each, BaseException) else Ending(each) for each in values]
        rest = iter(endings)
        return [Ending(None, self.misfits[job.id]) if job.id in self.misfits else next(rest) for job in self.jobs]


class _CallCancellation(Cancellation):
    """The signal of a call, for a time limit or a shutdown. It also sets that of each job."""

    def __init__(self, jobs: Sequence[Job]) -> None:
        super().__init__()
        self._jobs = jobs

    def set(self, reason: Reason) -> None:
        super().set(reason)
        for job in self._jobs:
            job.cancellation.set(reason)


def stand_in(jobs: Sequence[Job]) -> Job:
    """The job that stands for a call in hooks and in `current_job`: a copy of the first, with the call's signal."""
    job = replace(first := jobs[0])._with_failures(first.failures)._of_task(first._task_queue)
    job.__dict__.update(_call=ChunkCall(jobs), _cancellation=_CallCancellation(jobs))
    return job


def call_of(job: Job) -> ChunkCall:
    """The call for which `stand_in` has made the job."""
    call: ChunkCall = job.__dict__["_call"]
    return call
