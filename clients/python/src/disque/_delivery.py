"""One job in a worker, from its fetch until the server is told the outcome."""

from __future__ import annotations

import math
import time
from dataclasses import dataclass

from ._core import Core
from ._lease import Lease
from ._protocol import Call
from ._work import GiveUp, TryAgain, log
from .cancellation import JobAborted
from .errors import DisqueError, Refused, Stale, Unsupported
from .jobs import Job

#: Shorter jobs need no renewal.
FIRST_RENEWAL = 0.4
#: Renewals are at least this frequent, because they also detect CANCEL.
RENEWAL_INTERVAL = 2.0
#: New progress brings a renewal forward, to this long after the last one.
PROGRESS_INTERVAL = 0.4
#: The server's limit for ACKJOB's RESULT.
LONGEST_RESULT = 64 * 1024


@dataclass
class Outcome:
    """What a handler returned or raised."""

    result: object = None
    error: BaseException | None = None


class Delivery:
    """The caller must not let `renew` overlap or follow `settle`: WORKING would take a job out of its queue again."""

    def __init__(self, job: Job, time_limit: float | None) -> None:
        self.job = job
        self.lease = Lease(job, FIRST_RENEWAL, RENEWAL_INTERVAL)
        self.deadline = time.monotonic() + (time_limit or math.inf)
        self._last_renewal = time.monotonic()

    @property
    def due(self) -> float:
        """When to call `renew`, on the monotonic clock."""
        if self.job.last_progress == self.lease.progress or self.lease.due == math.inf:
            return self.lease.due
        return min(self.lease.due, self._last_renewal + PROGRESS_INTERVAL)

    def renew(self, core: Core) -> Call[None]:
        self.lease.progress, self._last_renewal = self.job.last_progress, time.monotonic()
        if reason := (yield from self.lease.renew(core)):
            self.job.cancellation.set(reason)

    def settle(self, core: Core, outcome: Outcome) -> Call[None]:
        """Acknowledge the job or give it back. Errors are logged."""
        try:
            if outcome.error is None:
                yield from self._acknowledge(core, outcome.result)
            else:
                yield from self._fail(core, outcome.error)
        except Exception as error:
            log.warning("job %s may be delivered again, since its outcome was not recorded: %s", self.job.id, error)

    def _acknowledge(self, core: Core, result: object) -> Call[None]:
        if isinstance(result, (str, bytes, bytearray, memoryview)):
            try:
                data = result.encode() if isinstance(result, str) else bytes(result)
                if len(data) > LONGEST_RESULT:
                    raise ValueError(f"it has {len(data)} bytes, and the limit is {LONGEST_RESULT}")
                return (yield from self._complete(core, data))
            except Stale:
                raise
            except (ValueError, Refused) as error:
                log.error("the result of job %s of %s is discarded: %s", self.job.id, self.job.queue, error)
        yield from self._complete(core, None)

    def _complete(self, core: Core, result: bytes | None) -> Call[None]:
        """A late success counts too, or a job that always outlasts its lease would run forever."""
        try:
            yield from core.ack([self.job.id], self.lease.token, result)
        except Stale:
            # A group needs the refusal to keep its order. Only there is the token more than the number of the attempt.
            if self.job.token > self.job.attempt:
                raise
            yield from core.ack([self.job.id], 0, result)

    def _fail(self, core: Core, error: BaseException) -> Call[None]:
        job = self.job
        delay, reason = None, _one_line(f"{type(error).__name__}: {error}")
        if isinstance(error, GiveUp):
            log.error("job %s of %s is given up: %s", job.id, job.queue, error)
            return (yield from self._dead_letter(core, reason))
        if isinstance(error, TryAgain):
            delay, reason = error.delay, _one_line(str(error))
        elif isinstance(error, JobAborted):
            log.warning("job %s of %s was aborted: %s", job.id, job.queue, error.reason)
            # A shutdown is no failure of the job, so there is no backoff.
            delay = 0 if error.reason == "shutdown" else None
        else:
            log.error("job %s of %s failed at attempt %d", job.id, job.queue, job.attempt, exc_info=error)
        # NACK would take the job from the worker that has it now.
        if job.cancellation.reason not in ("cancelled", "lease-lost"):
            yield from core.nack([job.id], delay, reason or None, False, self.lease.token)
            if "NACK" in core.lacking:
                yield "sleep", 0.1  # This server has no backoff, and delivers the job again at once.

    def _dead_letter(self, core: Core, reason: str) -> Call[None]:
        job = self.job
        try:
            yield from core.nack([job.id], None, reason, True, self.lease.token)
        except Unsupported:
            yield from core.add(f"{job.queue}.dead", job.body, 5.0, {"attributes": job.attributes})
            yield from core.ack([job.id], self.lease.token)


def put_back(core: Core, job: Job) -> Call[None]:
    """Queue a job again whose handler has not started."""
    try:
        yield from core.on_jobs("ENQUEUE", [job.id])
    except DisqueError as error:
        log.warning("job %s waits for its retry time: %s", job.id, error)


def _one_line(text: str) -> str:
    return text.replace("\n", " ")[:500].encode(errors="backslashreplace").decode()
