"""What a worker enforces for every job of a task, whoever has added it."""

import random
import re
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, NamedTuple

from .._client import _features, _ids, _lookup, _resending
from .._client._options import JobOptions, seconds
from .._connection._protocol import Call, to_fields, to_text
from .._core import Core
from .._work import GiveUp, NeedsNewerWorker, Snooze, is_at_most_once, log
from ..errors import OUTAGES, AccessDenied, DisqueError, ProcessDied, Refused, Unsupported
from ..jobs import Job
from . import _batches
from ._retry_rule import RetryRule
from ._task_options import DEFAULT_ATTEMPTS, DEFAULT_BACKOFF, EARLIER_ATTEMPTS, OWN_OPTIONS, range_of

#: The fields of SHOW. Empty if the job could not be shown.
Shown = Mapping[str, Any]

#: The shortest and the longest pause of a job that waits for a newer worker.
DEPLOY_PAUSES = (1.0, 30.0)
#: SHOW gives a job without a TTL more seconds than these.
ENDLESS_TTL = 2**30
#: Ends the last error of a job that is a suspect whatever the number of its delivery.
RUN_ALONE = "the job is to run alone"
_CRASH_NUMBER = re.compile(rb"ProcessDied: crash (\d{1,9}): ")
_WAITING_SINCE = re.compile(rb"NeedsNewerWorker: since (\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)")


class Verdict(NamedTuple):
    """What follows from a failed attempt."""

    is_final: bool
    #: Seconds until the next attempt. `None` leaves them to the server.
    delay: float | None = None


class TaskRules:
    #: Whether `may_succeed` and `on_success` do anything.
    records_results = False

    def __init__(self, declared: JobOptions, retry_rule: RetryRule | None = None) -> None:
        self._declared = declared
        self._retry_rule = retry_rule or RetryRule()

    def gives_up(self, job: Job, error: BaseException) -> bool:
        """Whether the type of the error rules out another attempt."""
        return self._retry_rule.gives_up(error)

    def time_limit(self, job: Job) -> float | None:
        """A limit for this job that takes precedence over the queue's and the worker's."""
        return None

    def lease(self, job: Job) -> float | None:
        """The lease for a job that has only the server's default."""
        lease = None if OWN_OPTIONS in job.attributes else self._declared.get("retry")
        return seconds(lease) if lease else None

    def attempts_left(self, core: Core, job: Job, shown: Shown) -> Call[int | None]:
        """How many attempts the job may still have, with the current one. `None` is no limit."""
        limit = yield from self._attempt_limit(core, job, shown)
        return limit - job.nacks - expired_leases(shown) if limit else None

    def on_failure(self, core: Core, job: Job, error: BaseException, *, is_final: bool) -> Call[Verdict]:
        """Called once for an attempt that has raised, passed its time limit, or lost its process."""
        if is_final or not is_counted(error):
            return Verdict(is_final)
        if not (shown := (yield from show(core, job))):
            return Verdict(False)
        left = yield from self.attempts_left(core, job, shown)
        if left is not None and left <= 1:
            # Where the server's limit is reached too, a plain NACK gives the dead letter the reason `max-deliveries`.
            return Verdict(is_final=not (yield from _reaches_server_limit(core, job, shown)))
        backoff = self._backoff(shown, (yield from core.policies.of(job.queue)))
        if backoff is None:
            return Verdict(False)
        first, longest = backoff
        return Verdict(
            False, min(longest, first * 2.0 ** min(job.nacks + expired_leases(shown), 40)) * random.uniform(0.9, 1.1)
        )

    def on_refused_retry(self, job: Job, error: BaseException) -> Call[None]:
        """Called if the server has dead-lettered a job that was given back for a retry, as at the end of its TTL."""
        yield from ()

    def may_succeed(self, core: Core, job: Job) -> Call[bool]:
        """Whether to acknowledge a job whose function has returned."""
        yield from ()
        return True

    def on_success(self, job: Job) -> Call[None]:
        """Called after the acknowledgement."""
        yield from ()

    def _attempt_limit(self, core: Core, job: Job, shown: Shown) -> Call[int]:
        own = int(shown["max-deliveries"]) if "max-deliveries" in shown else None
        default = shown.get("default-max-deliveries")
        is_chosen = OWN_OPTIONS in job.attributes and (own is not None or default is None)
        if is_chosen or own not in (None, EARLIER_ATTEMPTS):
            return own or 0
        if (lease := self._declared.get("retry")) is not None and not lease:
            return 1
        if "max_deliveries" in self._declared:
            declared = self._declared["max_deliveries"] or 0
            return min(own or declared, declared)
        if own:
            return own
        return int((yield from core.policies.of(job.queue)).get("max-deliveries", default or DEFAULT_ATTEMPTS))

    def _backoff(self, shown: Shown, policy: Mapping[str, str]) -> tuple[float, float] | None:
        """The worker names each delay, which overrules a default limit on the server. `None` is the server's own."""
        if "backoff" not in shown and self._declared.get("backoff") is not None:
            backoff: Any = self._declared["backoff"]
        elif named := shown.get("backoff") or policy.get("backoff") or shown.get("default-backoff"):
            backoff = to_text(named)
        else:
            backoff = "default" if "max-deliveries" in shown or "backoff" in self._declared else DEFAULT_BACKOFF
        return None if str(backoff).lower() == "default" else range_of(backoff)


def _reaches_server_limit(core: Core, job: Job, shown: Shown) -> Call[bool]:
    policy = yield from core.policies.of(job.queue)
    failures = job.nacks + expired_leases(shown)
    return 0 < int(shown.get("max-deliveries", policy.get("max-deliveries", 0))) <= failures + 1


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


def expired_leases(shown: Shown) -> int:
    return sum(to_fields(entry)["cause"] == b"timeout" for entry in shown.get("history", ()))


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


def has_lost_its_lease(shown: Shown) -> bool:
    """Whether the worker of the previous attempt fell silent."""
    history = [to_fields(entry) for entry in shown.get("history", ())]
    return bool(history and history[-1]["cause"] == b"timeout")


def allow_unknown_field(core: Core, job: Job, error: NeedsNewerWorker) -> Call[None]:
    """Raise `error`, unless this is a plain job. Its body, such as a webhook's, often has more than the task wants."""
    try:
        is_typed = _batches.is_marked_as_typed(job.body) or (yield from _has_generated_key(core, job))
    except OUTAGES:
        raise Snooze from None
    if is_typed:
        raise error


def _has_generated_key(core: Core, job: Job) -> Call[bool]:
    """If the job cannot be shown, a long TTL, or none, stands for the key."""
    shown = yield from show(core, job)
    return _is_key_generated(shown) if shown else _ids.has_long_ttl(job.id)


def _is_key_generated(shown: Shown) -> bool:
    return bool(shown.get("key", b"").startswith(_resending.PREFIX.encode()))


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
    # A job that no task has enqueued comes from no newer version of that task.
    policy = yield from core.policies.of(job.queue)
    has_limit = "max-deliveries" in shown or "default-max-deliveries" in shown or "max-deliveries" in policy
    is_of_task = has_limit or _is_key_generated(shown) or 86_400 < shown["ttl"] < ENDLESS_TTL
    if waited >= window or not is_of_task:
        return GiveUp(str(error))
    if not match:
        log.warning("job %s of %s waits up to %g s for a newer worker: %s", job.id, job.queue, window, error)
    delay = max(DEPLOY_PAUSES[0], min(waited / 10, DEPLOY_PAUSES[1]))
    return Snooze(f"NeedsNewerWorker: since {since:%Y-%m-%dT%H:%M:%S}Z: {error}", delay=delay)
