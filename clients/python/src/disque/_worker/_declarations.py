"""Keeps telling the server the options and the schedules of the tasks that a worker serves.

The server applies them, and decides whose count while several versions of an application run.
"""

import time
from typing import Any

from .._connection._protocol import Call, Word
from .._core import Core
from .._work import log, next_pause
from ..errors import OUTAGES, Refused
from ._registry import Functions
from ._together import together

#: Seconds between two rounds. The server takes a version that has been silent for 30 seconds to have stopped.
INTERVAL = 5.0
#: Refusals that a later round would meet again.
PERMANENT = ("ERR", "NOPERM")


class Declarations:
    def __init__(self, functions: Functions[Any], *, is_start: bool) -> None:
        self._functions = functions
        #: Whether the application has just started, as opposed to one more of its processes. Only then does the worker
        #: stop for a refused schedule.
        self.is_start = is_start
        #: When the next round is due, on the monotonic clock.
        self._due = 0.0
        self._is_running = False
        self._failures = 0
        #: The tasks for which this user may not declare that they have no schedules.
        self._denied: set[str] = set()

    def begin_if_due(self) -> bool:
        """If this returns true, run `round`."""
        is_due = not self._is_running and time.monotonic() >= self._due
        self._is_running |= is_due
        return is_due

    def round(self, core: Core) -> Call[bool]:
        """Declare everything once, and return whether this round has completed the start.

        During the start, a schedule that the server refuses raises `ValueError`.
        """
        errors: list[Exception | None]
        try:
            errors = [*(yield from self.declare_options(core))]
            errors += yield from together(core, [self._declare_schedules(core, queue) for queue in self._queues()])
        except OUTAGES as outage:
            errors = [outage]
        error = next(filter(None, errors), None)
        if error and not self._failures:
            log.warning("the options and schedules of tasks apply once a node accepts them: %s", error)
        self._failures = self._failures + 1 if error else 0
        has_started = self.is_start and not error
        self.is_start &= not has_started
        self._due, self._is_running = time.monotonic() + (next_pause(self._failures) or INTERVAL), False
        return has_started

    def declare_options(self, core: Core) -> Call[list[Refused | None]]:
        """Return the refusal of each task. It raises only if no node answers."""
        rules = self._functions._rules
        return together(core, [_send(core, ["DECLARE", queue, *rules[queue].declared]) for queue in self._queues()])

    def _declare_schedules(self, core: Core, queue: str) -> Call[Refused | None]:
        schedules = [each for each in list(self._functions._schedules.values()) if each.queue == queue]
        if not schedules and queue in self._denied:
            return None
        words = [word for each in schedules for word in each.words()]
        refusal = yield from _send(core, ["CRON", "DECLARE", queue, *words])
        if refusal and refusal.code == "NOPERM" and not schedules:
            self._denied.add(queue)
            return None
        if refusal and refusal.code in PERMANENT and schedules and self.is_start:
            names = " or ".join(each.full_name for each in schedules)
            raise ValueError(f"the schedule {names} is refused: {refusal}")
        return refusal

    def _queues(self) -> list[str]:
        return [queue for queue in self._functions._queues() if queue in self._functions._rules]


def _send(core: Core, words: list[Word]) -> Call[Refused | None]:
    try:
        yield from core.command(words, repeatable=True)
    except Refused as refusal:
        return refusal
    return None
