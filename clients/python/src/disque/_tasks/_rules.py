"""What a worker enforces for every job of a task, whoever has added it. Attempts and delays are left to the server."""

import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

from .. import _earlier_releases
from .._client import _features, _lookup
from .._connection._protocol import Call, Word
from .._core import Core
from .._work import GiveUp, NeedsNewerWorker, Snooze, is_at_most_once, log
from ..errors import OUTAGES, AccessDenied, DisqueError, ProcessDied, Refused, Unsupported
from ..jobs import Job
from ._retry_rule import RetryRule

#: The fields of SHOW. Empty if the job could not be shown.
Shown = Mapping[str, Any]

#: The shortest and the longest pause of a job that waits for a newer worker.
DEPLOY_PAUSES = (1.0, 30.0)
#: Ends the last error of a job that is a suspect whatever the number of its delivery.
RUN_ALONE = "the job is to run alone"
_CRASH_NUMBER = re.compile(rb"ProcessDied: crash (\d{1,9}): ")
_WAITING_SINCE = re.compile(rb"NeedsNewerWorker: since (\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)")


class TaskRules:
    #: Whether `may_succeed` and `on_success` do anything.
    records_results = False

    def __init__(self, declared: Sequence[Word], retry_rule: RetryRule | None = None) -> None:
        #: The options of its DECLARE.
        self.declared = declared
        self._retry_rule = retry_rule or RetryRule()

    def gives_up(self, job: Job, error: BaseException) -> bool:
        """Whether the type of the error rules out another attempt."""
        return self._retry_rule.gives_up(error)

    def time_limit(self, job: Job) -> float | None:
        """A limit for this job that takes precedence over the queue's and the worker's."""
        return None

    def on_failure(self, core: Core, job: Job, error: BaseException, *, is_final: bool) -> Call[bool]:
        """Called once for an attempt that has raised, passed its time limit, or lost its process.

        Return whether the job is to be dead-lettered, whatever attempts it has left.
        """
        yield from ()
        return is_final

    def on_refused_retry(self, job: Job, error: BaseException) -> Call[None]:
        """Called if the server has dead-lettered a job that was given back for a retry, as after its last attempt."""
        yield from ()

    def may_succeed(self, core: Core, job: Job) -> Call[bool]:
        """Whether to acknowledge a job whose function has returned."""
        yield from ()
        return True

    def on_success(self, job: Job) -> Call[None]:
        """Called after the acknowledgement."""
        yield from ()


def is_counted(error: BaseException) -> bool:
    """Whether the failure uses up an attempt."""
    return error.is_counted if isinstance(error, ProcessDied) else not isinstance(error, Snooze)


def show(core: Core, job: Job) -> Call[Shown]:
    """The job with its history, if the user may see it."""
    if "SHOW" in core.denied:
        return {}
    try:
        return (yield from _lookup.show(core, job.id))
    except _lookup.Unanswered, Unsupported:
        return {}
    except AccessDenied:
        core.denied.add("SHOW")
        log.warning("without the ACL category @inspect, this worker cannot single out a job that kills its process")
        return {}
    except OUTAGES:
        raise
    except Refused:  # The job can run, and be given back, without its history.
        return {}


def has_lost_its_process(shown: Shown) -> bool:
    """Whether a supervisor has reported that the job's process died."""
    return bool(shown.get("last-error", b"").startswith(b"ProcessDied:"))


def crashes(shown: Shown) -> int:
    """In how many crashes in a row a job of a chunk has been. The server does not tell those from snoozes."""
    if not has_lost_its_process(shown):
        return 0
    return int(match[1]) if (match := _CRASH_NUMBER.match(shown["last-error"])) else 1


def is_marked_to_run_alone(shown: Shown) -> bool:
    return has_lost_its_process(shown) and bool(shown["last-error"].endswith(RUN_ALONE.encode()))


def allow_unknown_field(core: Core, job: Job, error: NeedsNewerWorker) -> Call[None]:
    """Raise `error`, unless this is a plain job. Its body, such as a webhook's, often has more than the task wants."""
    if job._task_format or _earlier_releases.is_body_of_task(job.body):
        raise error
    try:
        shown = yield from show(core, job)
    except OUTAGES:
        raise Snooze from None
    if _earlier_releases.has_key_of_task(job.id, shown):
        raise error


def _is_outdated_tick(core: Core, job: Job) -> Call[bool]:
    """Whether the job's schedule has other arguments by now. Such a job would only keep the new ticks from running."""
    if not (name := job.attributes.get("schedule")):
        return False
    try:
        schedule = yield from _features.schedule(core, name)
    except DisqueError:
        return False
    return schedule is not None and schedule.body != job.body


def leave_for_newer_worker(core: Core, job: Job, error: NeedsNewerWorker, window: float) -> Call[BaseException]:
    """Return what to treat the error as: a snooze, or a final failure once the job has waited for `window` seconds."""
    if is_at_most_once(job) or not window or (yield from _is_outdated_tick(core, job)):
        return GiveUp(str(error))
    if not (shown := (yield from show(core, job))):
        # The time of the first refusal is unknown, so the earlier deliveries stand for it.
        is_over = job.additional_deliveries * DEPLOY_PAUSES[1] >= window
        return GiveUp(str(error)) if is_over else Snooze(f"NeedsNewerWorker: {error}", delay=DEPLOY_PAUSES[1])
    now = datetime.now(UTC)
    match = _WAITING_SINCE.match(shown.get("last-error", b""))
    since = datetime.fromisoformat(f"{match[1].decode()}+00:00") if match else now
    waited = (now - since).total_seconds()
    # A job that no task has enqueued comes from no newer version of that task. A careful producer gives it a key.
    is_of_task = job._task_format or "key" in shown or _earlier_releases.has_options_of_task(shown)
    if waited >= window or not is_of_task:
        return GiveUp(str(error))
    if not match:
        log.warning("job %s of %s waits up to %g s for a newer worker: %s", job.id, job.queue, window, error)
    delay = max(DEPLOY_PAUSES[0], min(waited / 10, DEPLOY_PAUSES[1]))
    return Snooze(f"NeedsNewerWorker: since {since:%Y-%m-%dT%H:%M:%S}Z: {error}", delay=delay)
