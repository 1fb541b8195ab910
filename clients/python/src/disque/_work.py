"""What the workers have in common: functions by queue, hooks, and what follows from how a function ends."""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any, Generic, TypeVar

from . import _handlers
from .jobs import Job

log = logging.getLogger("disque.worker")

#: How long an idle worker waits at most until it notices that it is to stop.
WAIT = 1.0
#: How often a worker checks for signals and time limits.
POLL = 0.05
#: Seconds that an aborted handler gets to clean up before its job is given back.
CLEANUP = 1.0
#: Pauses after failed fetches in a row double between these two.
SHORTEST_PAUSE = 0.02
LONGEST_PAUSE = 5.0

F = TypeVar("F", bound=Callable[[Job], Any])
Around = Callable[[Job], AbstractContextManager[Any]]


class TryAgain(Exception):
    """Raised by a function: the job is to be delivered again, after `delay` seconds if given. Nothing is reported."""

    def __init__(self, reason: str = "", *, delay: float | None = None) -> None:
        super().__init__("" if reason is None else reason)
        self.delay = delay


class GiveUp(Exception):
    """Raised by a function: no other try will help. The job goes to the dead ones."""


class Functions(Generic[F]):
    """Which function does the jobs of which queue."""

    def __init__(self, time_limit: float | None = None) -> None:
        _check_time_limit(time_limit)
        self.time_limit = time_limit
        self._time_limits: dict[str, float | None] = {}
        self.by_queue: dict[str, F] = {}
        self._around: list[Around] = []

    def on(self, *queues: str, time_limit: float | None = None) -> Callable[[F], F]:
        """Makes the function below do the jobs of these queues. Queues that were named first are served first.

        `time_limit` overrides the worker's.
        """
        _check_time_limit(time_limit)

        def register(function: F) -> F:
            _handlers.check(function)
            for queue in queues:
                if queue in self.by_queue:
                    raise ValueError(f"two functions for the queue {queue!r}")
                self.by_queue[queue] = function
                self._time_limits[queue] = time_limit
            return function

        return register

    def around(self, hook: Around) -> Around:
        """Enters what `hook(job)` returns around each job: for logging, tracing and reporting of errors, which it sees.

        If it suppresses an exception, the job is acknowledged.
        """
        self._around.append(hook)
        return hook

    def _time_limit(self, queue: str) -> float | None:
        return self._time_limits.get(queue) or self.time_limit

    def _queues(self) -> list[str]:
        if not self.by_queue:
            raise ValueError("there is no function: register one with @worker.on(queue)")
        return list(self.by_queue)


def _check_time_limit(seconds: float | None) -> None:
    if seconds is not None and not seconds > 0:
        raise ValueError("time_limit must be a positive number of seconds")


def next_pause(failures: int) -> float:
    """How long to wait after so many failures in a row."""
    return min(LONGEST_PAUSE, SHORTEST_PAUSE * 2.0 ** min(failures - 1, 20)) if failures else 0.0
