"""One job in a worker, from its fetch until the server is told the outcome."""

from __future__ import annotations

import itertools
import math
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

from . import _results
from ._core import Core
from ._lease import Lease
from ._options import seconds
from ._protocol import Call
from ._registry import Functions
from ._results import Then
from ._work import GiveUp, Snooze, TryAgain, is_at_most_once, log
from .cancellation import JobAborted
from .errors import OUTAGES, Cancelled, DisqueError, Refused, ReplyLost, Stale, Unsupported
from .jobs import Job

#: Shorter jobs need no renewal.
FIRST_RENEWAL = 0.4
#: Renewals are at least this frequent, because they also detect CANCEL.
RENEWAL_INTERVAL = 2.0
#: New progress brings a renewal forward, to this long after the last one.
PROGRESS_INTERVAL = 0.4
#: The server's limit for ACKJOB's RESULT.
LONGEST_RESULT = 64 * 1024
#: The server's limit for NACK's REASON.
LONGEST_REASON = 4096
#: Seconds between attempts to settle a job during an outage.
SETTLE_RETRY = 0.25
#: Seconds for a `Snooze` without a delay. With none, the job would spin, since no limit ends it.
DEFAULT_SNOOZE = 1.0

_discarded_types: set[type] = set()


@dataclass
class Outcome:
    """What a handler returned or raised."""

    result: object = None
    error: BaseException | None = None


class Delivery:
    """The caller must not let `renew` overlap or follow `settle`: WORKING would take a job out of its queue again."""

    def __init__(self, job: Job, functions: Functions[Any]) -> None:
        self.job = job
        self.lease = Lease(job, FIRST_RENEWAL, RENEWAL_INTERVAL)
        self.deadline = time.monotonic() + (functions._time_limit(job.queue) or math.inf)
        self._last_renewal = time.monotonic()
        #: A task that cannot run again is dead-lettered however it fails, since a caller may wait for its end.
        self._is_last_attempt = job.queue in functions._tasks and is_at_most_once(job)
        self._has_warned = False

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

    def settle(self, core: Core, outcome: Outcome, is_closed: Callable[[], bool]) -> Call[None]:
        """Acknowledge the job or give it back. Errors are logged. An outage is waited out until the worker closes."""
        for attempt in itertools.count():
            try:
                if outcome.error is None:
                    return (yield from self._succeed(core, outcome.result))
                return (yield from self._fail(core, outcome.error, is_repeat=attempt > 0))
            except Exception as error:
                # Without a token, a second NACK could take the job from its next worker.
                is_safe = outcome.error is None or self.lease.token or not isinstance(error, ReplyLost)
                if not (isinstance(error, OUTAGES) and is_safe) or is_closed():
                    return self.warn_unrecorded(error)
                if attempt == 0:
                    log.warning("the outcome of job %s is recorded once a node answers: %s", self.job.id, error)
            yield "sleep", SETTLE_RETRY

    def warn_unrecorded(self, why: object = "the worker stopped before a node answered") -> None:
        if not self._has_warned:
            self._has_warned = True
            log.warning("job %s may be delivered again, since its outcome was not recorded: %s", self.job.id, why)

    def put_back(self, core: Core) -> Call[None]:
        """Queue the job again, whose handler has not started."""
        if is_at_most_once(self.job):  # ENQUEUE would ignore it.
            return (yield from self.settle(core, Outcome(error=JobAborted("shutdown")), lambda: True))
        try:
            yield from core.on_jobs("ENQUEUE", [self.job.id])
        except DisqueError as error:
            log.warning("job %s waits for its retry time: %s", self.job.id, error)

    def _succeed(self, core: Core, returned: object) -> Call[None]:
        if not isinstance(returned, Then):
            return (yield from self._acknowledge(core, returned))
        result = self._result(returned.result)
        try:
            yield from self._complete(partial(core.chain, self.job.id, result=result, then=returned))
        except (Cancelled, Stale, *OUTAGES):
            raise
        except Refused as error:
            # Acknowledging alone would break the chain.
            yield from self._fail(core, error)

    def _acknowledge(self, core: Core, returned: object) -> Call[None]:
        if (result := self._result(returned)) is not None:
            try:
                return (yield from self._complete(partial(core.ack, [self.job.id], result=result)))
            except (Stale, *OUTAGES):
                raise
            except Refused as error:
                log.error("the result of job %s of %s is discarded: %s", self.job.id, self.job.queue, error)
        yield from self._complete(partial(core.ack, [self.job.id]))

    def _result(self, returned: object) -> bytes | None:
        try:
            result = _results.encode(returned)
            if result and len(result) > LONGEST_RESULT:
                raise ValueError(f"it has {len(result)} bytes, and the limit is {LONGEST_RESULT}")
        except Exception as error:
            if isinstance(returned, (str, bytes, bytearray, memoryview)):
                log.error("the result of job %s of %s is discarded: %s", self.job.id, self.job.queue, error)
            # Many handlers return an object by accident, for every job.
            elif type(returned) not in _discarded_types:
                _discarded_types.add(type(returned))
                log.warning("results like that of job %s of %s are discarded: %s", self.job.id, self.job.queue, error)
            return None
        return result

    def _complete(self, send: Callable[[int], Call[object]]) -> Call[None]:
        """A late success counts too, or a job that always outlasts its lease would run forever."""
        try:
            yield from send(self.lease.token)
        except Stale:
            # A group needs the refusal to keep its order. Only there is the token more than the number of the attempt.
            if self.job.token > self.job.attempt:
                raise
            yield from send(0)

    def _fail(self, core: Core, error: BaseException, *, is_repeat: bool = False) -> Call[None]:
        job = self.job
        if not is_repeat:
            _log_failure(job, error)
        delay, reason = None, _describe(error)
        if isinstance(error, GiveUp) or (self._is_last_attempt and job.cancellation.reason != "cancelled"):
            return (yield from self._dead_letter(core, reason))
        if isinstance(error, TryAgain):
            delay, reason = _delay(job, error), _one_line(str(error))
        # NACK would take the job from the worker that has it now.
        if job.cancellation.reason in ("cancelled", "lease-lost"):
            return
        # A shutdown is no failure of the job.
        is_shutdown = isinstance(error, JobAborted) and error.reason == "shutdown"
        if is_shutdown or isinstance(error, Snooze):
            pause = 0 if is_shutdown else DEFAULT_SNOOZE if delay is None else delay
            yield from core.snooze([job.id], pause, reason or None, self.lease.token)
        else:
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


def _log_failure(job: Job, error: BaseException) -> None:
    if isinstance(error, GiveUp):
        log.error("job %s of %s is dead-lettered: %s", job.id, job.queue, error)
    elif isinstance(error, JobAborted):
        log.warning("job %s of %s was aborted: %s", job.id, job.queue, error.reason)
    elif not isinstance(error, TryAgain):
        log.error("job %s of %s failed at attempt %d", job.id, job.queue, job.attempt, exc_info=error)


def _delay(job: Job, again: TryAgain) -> float | None:
    """A delay that is computed from a deadline can be slightly negative."""
    if again.delay is None:
        return None
    with suppress(TypeError):
        if math.isfinite(delay := seconds(again.delay)):
            return max(0, delay)
    log.error("job %s of %s is retried after the default delay, since %r is no delay", job.id, job.queue, again.delay)
    return None


def _describe(error: BaseException) -> str:
    """One line, and for an unexpected error the end of its stack trace."""
    summary = _one_line(f"{type(error).__name__}: {error}")
    if isinstance(error, (GiveUp, JobAborted, TryAgain)):
        if error.__cause__ is None:
            return summary
        error = error.__cause__
    # The first frame is the worker's.
    frames = error.__traceback__ and (error.__traceback__.tb_next or error.__traceback__)
    lines = traceback.format_exception(type(error), error, frames)
    trace = "".join(line if len(line) <= 500 else f"{line[:500]}\n" for line in lines).rstrip()
    room = max(1, LONGEST_REASON - len(summary.encode()) - 1)
    return f"{summary}\n{trace.encode(errors='backslashreplace')[-room:].decode(errors='ignore')}"


def _one_line(text: str) -> str:
    return text.replace("\n", " ")[:500].encode(errors="backslashreplace").decode()
