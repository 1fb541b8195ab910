"""What a running function sees of its worker: its job, and the exceptions that decide what becomes of it."""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable
from contextvars import Context, ContextVar, copy_context
from typing import TypeVar

from ._client import _ids
from ._client._options import Duration
from .jobs import Job

T = TypeVar("T")

log = logging.getLogger("disque.worker")

#: How long an idle worker waits at most until it notices that it is to stop.
WAIT = 1.0
#: How often a worker checks for signals and time limits.
POLL = 0.05
#: The same while it has no jobs.
IDLE_POLL = 0.25
#: Seconds for which a job without a time limit may block its process before that is replaced.
LONGEST_FREEZE = 300.0
#: Seconds that an aborted handler gets to clean up before its job is given back.
CLEANUP = 1.0
#: Pauses after failed fetches in a row double between these two.
SHORTEST_PAUSE = 0.02
LONGEST_PAUSE = 5.0

_current_job: ContextVar[Job] = ContextVar("current_job")


def current_job() -> Job:
    """The job that this task or handler runs for. Raises `LookupError` outside a worker.

    In a task with `chunk`, it is a copy of the first job, whose `cancellation` and `progress` are those of the call.
    """
    if (job := _current_job.get(None)) is None:
        raise LookupError(
            "no job is running here: current_job() works in a task or handler that a worker or a capture runs, "
            "but not in a direct call of its function, or in a thread that it has started"
        )
    return job


def current_jobs() -> list[Job]:
    """In a task with `chunk`, the job of each item, in order. Elsewhere, only the current job."""
    return current_job()._jobs


def new_job_context() -> Context:
    """A context for one job, so that the next job does not see the variables that it sets."""
    # Sentry keeps the user and the tags in a mutable object, which a plain copy would share.
    if isolation_scope := getattr(sys.modules.get("sentry_sdk"), "isolation_scope", None):
        with isolation_scope():
            return copy_context()
    return copy_context()


def run_in_job_context(function: Callable[[T], bool], argument: T) -> bool:
    """Run one of a thread's jobs in a new context."""
    context = new_job_context()
    result = context.run(function, argument)
    # Django keeps its cache backends in a context variable, so each job would otherwise connect to them anew.
    if caches := getattr(sys.modules.get("django.core.cache"), "caches", None):
        for alias in vars(caches).get("settings", ()):  # This is set at the first use.
            if (backend := context.run(getattr, caches._connections, alias, None)) is not None:
                caches[alias] = backend
    return result


class TryAgain(Exception):
    """Raised by a function: the job is to be delivered again, after `delay` seconds if given. Only a cause is logged."""

    def __init__(self, reason: str = "", *, delay: Duration | None = None) -> None:
        super().__init__("" if reason is None else reason)
        self.delay = delay


class Snooze(TryAgain):
    """Like `TryAgain`, but no failure is counted towards `max_deliveries`, and the default delay is one second."""


class NeedsNewerWorker(Snooze):
    """This version of the task cannot do the job. It waits for a deploy, without using up attempts, for a bounded time."""


class GiveUp(Exception):
    """Raised by a function: no other try will help. The job goes to the dead ones."""


def is_at_most_once(job: Job) -> bool:
    """A job with `retry=0` is never delivered again."""
    return _ids.is_at_most_once(job.id)


def snooze_pause(job: Job) -> float:
    """How long to put off a job that cannot start yet. It grows with each delivery."""
    return min(0.2 * job._turn, LONGEST_PAUSE)


def next_pause(failures: int) -> float:
    """How long to wait after so many failures in a row."""
    return min(LONGEST_PAUSE, SHORTEST_PAUSE * 2.0 ** min(failures - 1, 20)) if failures else 0.0
