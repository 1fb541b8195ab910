"""Commits or cancels the prepared jobs of a database transaction that has ended.

Nothing here raises an error of the cluster, because the caller would take it for a failure of the transaction. What
cannot be resolved is logged, and becomes a dead letter.
"""

import logging
import threading
import time
from collections import deque
from collections.abc import Sequence

from .._tasks._producer import Prepared
from ..errors import OUTAGES, CommitUnconfirmed, DisqueError, JobFailed, is_unavailable
from ._connections import Ending

log = logging.getLogger("disque.django")

#: Seconds between two attempts during an outage.
RETRY_PAUSE = 1.0
#: Seconds after which the server has made a dead letter of the job.
RETRY_TIMEOUT = 86_400
UNRESOLVED = "Unless it is resolved with ENQUEUE or CANCEL, it becomes a dead letter within a day"


def resolve(jobs: Sequence[Prepared], ending: Ending) -> None:
    if ending is Ending.UNKNOWN:
        for job in jobs:
            log.error("task %s is not sent, since its transaction may not have committed. %s", job.id, UNRESOLVED)
    else:
        Resolution(ending).finish(jobs)


class Resolution:
    """Resolves the jobs of one transaction in order, and waits for an outage only once."""

    def __init__(self, ending: Ending) -> None:
        self._ending = ending
        self._left: deque[Prepared] = deque()
        self._outage: BaseException | None = None

    def add(self, jobs: Sequence[Prepared]) -> None:
        self._left.extend(jobs)
        self._outage = self._outage or _resolve_until_outage(self._left, self._ending)

    def finish(self, jobs: Sequence[Prepared]) -> None:
        """Add the last jobs. After an outage, a thread goes on for as long as the process runs."""
        self.add(jobs)
        if self._outage:
            for job in self._left:
                _report(job, self._ending, self._outage, "This process keeps trying. ")
            arguments = self._left, self._ending
            threading.Thread(target=_keep_trying, args=arguments, name="disque-transaction", daemon=True).start()


def _keep_trying(jobs: deque[Prepared], ending: Ending) -> None:
    until = time.monotonic() + RETRY_TIMEOUT
    while jobs and time.monotonic() < until:
        time.sleep(RETRY_PAUSE)
        _resolve_until_outage(jobs, ending)


def _resolve_until_outage(jobs: deque[Prepared], ending: Ending) -> BaseException | None:
    """Remove each job that needs no further attempt. Returns the outage that has stopped it, if any."""
    while jobs:
        job = jobs[0]
        try:
            (job.commit if ending is Ending.COMMITTED else job.cancel)(job.id)
        except DisqueError as error:
            cause = error.__cause__ or error if isinstance(error, CommitUnconfirmed) else error
            if isinstance(cause, OUTAGES) or is_unavailable(cause) or getattr(cause, "code", "") == "IOERR":
                return cause
            if not isinstance(cause, JobFailed):
                _report(job, ending, cause)
            elif cause.reason != "cancelled":  # No status check cancels a task, so that was deliberate.
                log.error("task %s will not run: it ended before its transaction committed (%s)", job.id, cause.reason)
        jobs.popleft()
    return None


def _report(job: Prepared, ending: Ending, error: BaseException, next_step: str = "") -> None:
    if ending is Ending.COMMITTED:
        log.error(
            "task %s is not sent, but its transaction has committed: %s. %s%s", job.id, error, next_step, UNRESOLVED
        )
    else:
        log.warning("task %s is rolled back, but not cancelled: %s. %s%s", job.id, error, next_step, UNRESOLVED)
