"""One job in a worker, from its fetch until the server is told the outcome."""

import itertools
import math
import os
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Literal, NamedTuple

from .. import _earlier_releases, _results
from .._client._options import seconds
from .._connection._protocol import Call, Request, to_text
from .._core import Core, NackKind, ack_words, nack_words
from .._markers import TASK_FORMAT
from .._results import Then
from .._tasks import _exception_groups, _rules
from .._tasks._failure_text import describe, describe_retry
from .._work import LONGEST_FREEZE, POLL, GiveUp, NeedsNewerWorker, Snooze, TryAgain, is_at_most_once, log
from ..cancellation import JobAborted
from ..errors import OUTAGES, Cancelled, DisqueError, ProcessDied, Refused, ReplyLost, Stale
from ..jobs import Job
from . import _earlier_callbacks, _procfs, _tracebacks
from ._job_table import Key
from ._lease import Lease
from ._registry import Functions

#: Shorter jobs need no renewal.
FIRST_RENEWAL = 0.4
#: Renewals are at least this frequent, because they also detect CANCEL.
RENEWAL_INTERVAL = 2.0
#: New progress brings a renewal forward, to this long after the last one.
PROGRESS_INTERVAL = 0.4
#: Seconds between attempts to settle a job during an outage.
SETTLE_RETRY = 0.25
#: Seconds for a `Snooze` without a delay. With none, the job would spin, since no limit ends it.
DEFAULT_SNOOZE = 1.0
#: Seconds before a job of a dead process starts again. The others of that process arrive meanwhile, so that the
#: supervisor knows of them if it dies again.
CRASH_PAUSE = 0.5
#: Refusals of a successor that show a lack of memory, disk, room or replicas, and no fault of the job.
SHORTAGES = ("OOM", "MISCONF", "FULL", "NOREPL")
#: Seconds for which such a successor is offered again, and the longest pause in between.
SHORTAGE_PATIENCE = 60.0
SHORTAGE_PAUSE = 5.0

_discarded_types: set[type] = set()
_queues_with_logged_snooze: set[str] = set()


@dataclass
class Outcome:
    """What a handler returned or raised."""

    result: object = None
    error: BaseException | None = None
    #: Another process has the job, and settles it.
    is_elsewhere: bool = False

    def discard_error(self) -> None:
        """Free the local variables of a failed handler, unless the application still has its exception."""
        error, self.error = self.error, None
        _tracebacks.break_cycles(error)


class Nack(NamedTuple):
    """How a job is given back."""

    kind: NackKind
    reason: str | None
    delay: float | None = None


class Delivery:
    """One fetched job, with its lease, its time limit and its outcome.

    The caller must not let `renew` overlap or follow `settle`: WORKING would take a job out of its queue again.
    """

    #: Whether the reply to a NACK was lost, so that it may have dead-lettered the job.
    _has_lost_reply = False
    #: The delivery of this job that an isolator has taken.
    handed_over: Key | None = None

    def __init__(self, job: Job, functions: Functions[Any]) -> None:
        self.job = functions._with_task(job)
        #: The job as it was last fetched, which has the current token.
        self.latest = job
        #: Tells it from the others of its process.
        self.name = job.id
        self.fetched_at = self._last_renewal = time.monotonic()
        #: The reply to GETJOB may have waited for so long, unread, that the lease has run out.
        self.may_have_expired = False
        self._functions = functions
        self._rules = functions._rules.get(job._task_queue)
        self.lease = Lease(job, FIRST_RENEWAL, RENEWAL_INTERVAL)
        #: When its code has started, and when the time limit passes, on the monotonic clock.
        self.started_at = self.deadline = math.inf
        self.is_running = False
        #: Its unfinished calls in asyncio's default executor.
        self.executor_calls: set[Future[Any]] = set()
        #: The system's ID of the thread that runs its code, and the CPU time that the thread had used before.
        self.thread_id = 0
        self._earlier_cpu_time = 0.0
        #: Seconds for which its coroutine has occupied the event loop.
        self.loop_time = 0.0
        #: Seconds for which the process was frozen while it ran, and by which its time limit was extended for that.
        self._frozen_time = self._extension = 0.0
        #: The stack of the job's code at its time limit.
        self.hung_at = ""
        #: Whether no other job may run beside it, and whether the death of its process would count as its failure.
        self.runs_alone = self.is_suspect = False
        #: For metrics, once the server has confirmed the outcome.
        self.settled_as: Literal["succeeded", "failed", "dead_lettered", "returned"] | None = None
        self._has_judged = self._has_logged = False
        self._nack: Nack | None = None
        self._has_warned = False

    @property
    def key(self) -> Key:
        return self.latest.id, self.latest.token

    @property
    def members(self) -> Sequence[Delivery]:
        """The jobs that its code runs for. Only a chunk has others than itself."""
        return (self,)

    def redelivered(self, job: Job) -> None:
        """Replies on different connections can arrive in any order, so `job` may be the earlier delivery."""
        if job._turn >= self.latest._turn:
            self.latest = job
            self.lease.redelivered(job)

    def inspect(self, core: Core) -> Call[Outcome | None]:
        """Return an outcome if the job's code is not to run now."""
        job = self.job
        if self.may_have_expired and not (yield from self._has_lease(core)):
            return Outcome(is_elsewhere=True)
        if job._batch_failure is not None:
            return Outcome(error=GiveUp(job._batch_failure))
        if self._rules and job._task_format > TASK_FORMAT:
            return Outcome(error=NeedsNewerWorker(f"the job has format {job._task_format}, not {TASK_FORMAT}"))
        if self._rules and _earlier_releases.is_barrier(job.body):
            return Outcome("null")
        if self._rules and (obstacle := (yield from _earlier_callbacks.obstacle(core, job))):
            return Outcome(error=obstacle)
        if job.additional_deliveries:
            with suppress(DisqueError):
                return (yield from self._inspect_redelivery(core))
        return None

    def _has_lease(self, core: Core) -> Call[bool]:
        while (job := self.latest).token and (yield from self.lease.renew(core)):
            if job is self.latest:
                return False
        return True

    def _inspect_redelivery(self, core: Core) -> Call[Outcome | None]:
        """Single out a job after the crashes that a supervisor has reported. The server does so after all others."""
        job, shown = self.job, (yield from _rules.show(core, self.job))
        is_single = self._shrink(shown) == 1
        # After one crash, most of the process's jobs are innocent, and running them one by one would be slow.
        is_repeat = _rules.has_lost_its_process(shown) and job._turn >= 3
        self.runs_alone = (is_single and is_repeat) or _rules.is_marked_to_run_alone(shown)
        if _rules.has_lost_its_process(shown) and not self.runs_alone:
            yield "sleep", CRASH_PAUSE
        # Without SHOW the job cannot be singled out, and uncounted crashes would repeat forever.
        self.is_suspect = self.runs_alone or (is_single and job._turn >= 3 and not shown)
        return None

    def _shrink(self, shown: _rules.Shown) -> int:
        """Return how many jobs its call may have, after what has happened to it."""
        return 1

    def start(self) -> None:
        now = time.monotonic()
        self.deadline = now + (self._functions._time_limit(self.job) or math.inf)
        self.started_at, self.is_running = now, True

    def enter_thread(self) -> None:
        """Call this in the thread that runs the job's code."""
        self.thread_id, self._earlier_cpu_time = threading.get_native_id(), time.thread_time()

    def extend_limit(self, frozen_since: float, now: float) -> None:
        """Extend the time limit by the time for which the process was frozen, less what this job may have caused."""
        self._frozen_time += max(0, now - max(frozen_since, self.started_at))
        cpu_time = _procfs.cpu_time(os.getpid(), self.thread_id) - self._earlier_cpu_time if self.thread_id else 0
        extension = min(self._frozen_time - self.loop_time - max(0, cpu_time), LONGEST_FREEZE)
        if extension > self._extension and self.deadline > frozen_since:
            self.deadline, self._extension = self.deadline + extension - self._extension, extension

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

    def unless_cut_short(self, outcome: Outcome) -> Outcome:
        """Code that returns after a shutdown has told it to stop may have left its work unfinished."""
        is_cut_short = outcome.error is None and self.job.cancellation.reason == "shutdown"
        return Outcome(error=JobAborted("shutdown")) if is_cut_short else outcome

    def settle(self, core: Core, outcome: Outcome, is_closed: Callable[[], bool]) -> Call[None]:
        """Acknowledge the job or give it back. Errors are logged. An outage is waited out until the worker closes."""
        if outcome.is_elsewhere:
            # It may have failed in the isolator, and its retry may have come here, before the hand-over has ended.
            if self.handed_over not in (None, self.key):
                yield from self.put_back(core)
            return None
        for attempt in itertools.count():
            try:
                if outcome.error is None:
                    return (yield from self._succeed(core, outcome.result, is_closed))
                return (yield from self._fail(core, outcome.error))
            except Cancelled:
                return log.info("the outcome of job %s is discarded, since the job was cancelled", self.job.id)
            except Exception as error:
                if not isinstance(error, OUTAGES) or is_closed():
                    return self.warn_unrecorded(error)
                if attempt == 0:
                    log.warning("the outcome of job %s is recorded once a node answers: %s", self.job.id, error)
            yield "sleep", SETTLE_RETRY

    def plain_acknowledgement(self, core: Core, outcome: Outcome) -> Request | None:
        """An ACKJOB that does all that `settle` would, if there is one. The job must be too young for a renewal."""
        is_plain = outcome.error is None and not outcome.is_elsewhere and not isinstance(outcome.result, Then)
        is_young = self.latest is self.job and time.monotonic() < self.fetched_at + FIRST_RENEWAL
        if not (is_plain and is_young) or (self._rules and self._rules.records_results):
            return None
        words = ack_words([self.job.id], self.lease.token, self._result(outcome.result))
        return Request(words, core.pool.reply_timeout, is_repeatable=True)

    def warn_unrecorded(self, why: object = "the worker stopped before a node answered") -> None:
        if not (self._has_warned or self.settled_as):
            self._has_warned = True
            log.warning("job %s may be delivered again, since its outcome was not recorded: %s", self.job.id, why)

    def put_back(self, core: Core) -> Call[None]:
        """Queue the job again, whose handler has not started."""
        if is_at_most_once(self.job):  # It cannot be queued again.
            return (yield from self.settle(core, Outcome(error=JobAborted("shutdown")), lambda: True))
        try:
            yield from core.put_back(*self.key)
        except DisqueError as error:
            log.warning("job %s waits for its retry time: %s", self.job.id, error)

    def _succeed(self, core: Core, returned: object, is_closed: Callable[[], bool]) -> Call[None]:
        if self._rules and not (yield from self._rules.may_succeed(core, self.job)):
            return
        if not isinstance(returned, Then):
            yield from self._acknowledge(core, returned)
            if self._rules:
                yield from self._rules.on_success(self.job)
            return
        yield from self._chain(core, returned, is_closed)

    def _chain(self, core: Core, then: Then, is_closed: Callable[[], bool]) -> Call[None]:
        """Acknowledging alone would break the chain, so the job runs again if its successor is refused."""
        send = partial(core.chain, self.job.id, result=self._result(then.result), then=then)
        until, pause = time.monotonic() + SHORTAGE_PATIENCE, SETTLE_RETRY
        while True:
            try:
                return (yield from self._complete(partial(self._send_successor, send)))
            except (Cancelled, Stale, *OUTAGES):
                raise
            except Refused as error:
                if error.code not in SHORTAGES:
                    return (yield from self._fail(core, error))
                if time.monotonic() >= until or is_closed() or self.job.cancellation.is_set():
                    snooze = Snooze(f"the successor was refused: {error}", delay=SHORTAGE_PAUSE)
                    return (yield from self._fail(core, snooze))
                if pause == SETTLE_RETRY:
                    log.warning("job %s is acknowledged once there is room for its successor: %s", self.job.id, error)
            yield from self._pause(core, pause, is_closed)
            pause = min(2 * pause, SHORTAGE_PAUSE)

    def _pause(self, core: Core, length: float, is_closed: Callable[[], bool]) -> Call[None]:
        """Sleep, and keep the lease meanwhile."""
        until = time.monotonic() + length
        while time.monotonic() < until and not is_closed():
            if self.lease.due <= time.monotonic():
                yield from self.renew(core)
            yield "sleep", POLL

    def _acknowledge(self, core: Core, returned: object) -> Call[None]:
        if (result := self._result(returned)) is not None:
            try:
                return (yield from self._complete(partial(core.ack, [self.job.id], result=result)))
            except (Cancelled, Stale, *OUTAGES):
                raise
            except Refused as error:
                log.error("the result of job %s of %s is discarded: %s", self.job.id, self.job.queue, error)
        yield from self._complete(partial(core.ack, [self.job.id]))

    def _result(self, returned: object) -> bytes | None:
        try:
            result = _results.encode(returned)
            _results.check_length(result or b"")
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
        yield from send(self.lease.token)
        self.settled_as = "succeeded"

    def _send_successor(self, send: Callable[[int], Call[object]], token: int) -> Call[None]:
        """The server refuses a late THEN, so a step that always outlasts its lease would run forever."""
        try:
            yield from send(token)
        except Stale:
            # A group needs the refusal to keep its order. Only there is the token more than the number of the attempt.
            if self.job.token > self.job._turn:
                raise
            yield from send(0)

    def _fail(self, core: Core, error: BaseException) -> Call[None]:
        # During an outage this is called again, and only the command is repeated.
        if not self._has_judged:
            self._nack = yield from self._judge(core, error)
            self._has_judged = True
        if (nack := self._nack) is None:
            return
        is_dead = yield from self._send_nack(core, nack)
        self.settled_as = "returned" if nack.kind == "uncounted" else "failed"
        if is_dead:
            self.settled_as = "dead_lettered"
            summary = (nack.reason or type(error).__name__).partition("\n")[0].removeprefix("GiveUp: ")
            log.error("job %s of %s is dead-lettered: %s", self.job.id, self.job.queue, summary)
            if self._rules and nack.kind != "dead":
                yield from self._rules.on_refused_retry(self.job, error)
            yield from self._functions._after_dead_letter(self.job, error)

    def _send_nack(self, core: Core, nack: Nack) -> Call[bool]:
        """Return whether this delivery's failure has dead-lettered the job."""
        words = nack_words([self.job.id], nack.delay, nack.reason, self.lease.token, nack.kind)
        try:
            state = to_text((yield from core.command([*words, "WITHSTATE"])))
        except ReplyLost:
            self._has_lost_reply = True
            raise
        return state == "dead" or (state == "already-dead" and self._has_lost_reply)

    def _judge(self, core: Core, error: BaseException) -> Call[Nack | None]:
        job, error = self.job, _exception_groups.unwrap_request(error)
        if isinstance(error, NeedsNewerWorker):
            error = yield from _rules.leave_for_newer_worker(core, job, error, self._functions.deploy_window)
        elif isinstance(error, Snooze):
            _log_endless_snooze(job)
        if not self._has_logged:
            self._has_logged = True
            _log_failure(job, error)
        reason = self._describe(error)
        # A task that cannot run again is dead-lettered however it fails, since a caller may wait for its end.
        is_only_attempt = bool(self._rules) and is_at_most_once(job) and job.cancellation.reason != "cancelled"
        is_final = self._gives_up(error) or is_only_attempt
        if job.cancellation.reason in ("cancelled", "lease-lost"):
            # NACK would take the job from the worker that has it now.
            return Nack("dead", reason) if is_final else None
        if isinstance(error, JobAborted) and error.reason == "shutdown" and not is_final:
            return Nack("uncounted", reason, 0)
        if self._rules:
            is_final = yield from self._rules.on_failure(core, job, error, is_final=is_final)
        if is_final:
            return Nack("dead", reason)
        delay = _delay(job, error) if isinstance(error, TryAgain) else None
        text = describe_retry(error) if isinstance(error, TryAgain) else reason
        if _rules.is_counted(error):
            return Nack("failure", text, delay)
        return Nack("uncounted", text, DEFAULT_SNOOZE if delay is None and isinstance(error, Snooze) else delay or 0)

    def _describe(self, error: BaseException) -> str:
        return self.job._batch_failure or describe(error, self.hung_at)

    def _gives_up(self, error: BaseException) -> bool:
        return isinstance(error, GiveUp) or bool(self._rules and self._rules.gives_up(self.job, error))


def _log_failure(job: Job, error: BaseException) -> None:
    if isinstance(error, JobAborted):
        log.warning("job %s of %s was aborted: %s", job.id, job.queue, error.reason)
    elif isinstance(error, ProcessDied):
        log.warning("job %s of %s was interrupted: %s", job.id, job.queue, error)
    elif not isinstance(error, (TryAgain, GiveUp)):
        log.error("job %s of %s failed at attempt %d", job.id, job.queue, job.attempt, exc_info=error)
    elif error.__cause__ is not None and not isinstance(error, Snooze):
        log.warning("job %s of %s failed at attempt %d", job.id, job.queue, job.attempt, exc_info=error)


def _log_endless_snooze(job: Job) -> None:
    """Code that snoozes until `attempt` grows never ends. Other code may only log the number, so the job goes on."""
    if job._was_attempt_read and job.additional_deliveries and job._task_queue not in _queues_with_logged_snooze:
        _queues_with_logged_snooze.add(job._task_queue)
        remedy = "If its code waits for job.attempt to grow, test job.additional_deliveries instead"
        log.error(
            "job %s of %s is snoozed again at attempt %d, as snoozes do not count. %s",
            job.id,
            job.queue,
            job.attempt,
            remedy,
        )


def _delay(job: Job, again: TryAgain) -> float | None:
    """A delay that is computed from a deadline can be slightly negative."""
    if again.delay is None:
        return None
    with suppress(TypeError):
        if math.isfinite(delay := seconds(again.delay)):
            return max(0, delay)
    log.error("job %s of %s is retried after the default delay, since %r is no delay", job.id, job.queue, again.delay)
    return None
