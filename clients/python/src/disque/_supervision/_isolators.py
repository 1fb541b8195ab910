"""Runs each suspect, a job that may have killed a process, alone in an extra process: an isolator.

The process that has fetched the suspect renews its lease until the isolator is ready.
"""

import signal
import time
from collections.abc import Callable
from typing import NamedTuple

from .._worker._child import Isolation, Message
from ._supervised import Child, Fetching

#: There may be as many isolators as other processes, and at least so many: one long job must not hold up all suspects.
FEWEST_ISOLATORS = 2
#: Seconds after which an isolator without a job is stopped.
ISOLATOR_IDLE = 10.0


class Request(NamedTuple):
    asker: Child
    message: Message


class Isolators:
    def __init__(self, children: list[Child], processes: int, start: Callable[[], Child | None]) -> None:
        """`children` is the supervisor's own list. `start` starts an isolator, unless no process may start now."""
        self._children = children
        self._limit = max(processes, FEWEST_ISOLATORS)
        self._start = start
        self._reservations: dict[Child, Request] = {}
        self._busy_at: dict[Child, float] = {}

    def reserve(self, request: Request) -> None:
        isolators = [each for each in self._children if each.is_isolator and not each.is_retiring]
        isolator = next((each for each in isolators if not self._is_busy(each)), None)
        if not isolator and len(isolators) < self._limit:
            isolator = self._start()
        if isolator:
            self._reservations[isolator] = request
        else:
            self.answer(request, "busy")

    def answer(self, request: Request, answer: Isolation) -> None:
        if request.asker in self._children:
            request.asker.channel.send("isolation", key=request.message["key"], answer=answer)

    def tend(self, *, is_stopping: bool) -> None:
        """Give each isolator its suspect once it is ready, and stop it when no suspects come."""
        for isolator in (each for each in self._children if each.is_isolator):
            if isolator.is_retiring or is_stopping:
                self.withdraw(isolator, "busy")
                continue
            if isolator.is_ready and (request := self._reservations.pop(isolator, None)):
                self._hand_over(request, isolator)
            if self._is_busy(isolator) or isolator not in self._busy_at:
                self._busy_at[isolator] = time.monotonic()
            elif time.monotonic() > self._busy_at[isolator] + ISOLATOR_IDLE:
                isolator.fetching = Fetching.ENDED
                isolator.stop(signal.SIGTERM)

    def withdraw(self, isolator: Child, answer: Isolation) -> None:
        """The process takes no more suspects."""
        self._busy_at.pop(isolator, None)
        if request := self._reservations.pop(isolator, None):
            self.answer(request, answer)

    def _is_busy(self, isolator: Child) -> bool:
        return isolator in self._reservations or bool(isolator.jobs())

    def _hand_over(self, request: Request, isolator: Child) -> None:
        asker, message = request
        # The job may have been given back meanwhile.
        if asker in self._children and (record := asker.jobs().get(tuple(message["key"]))):
            isolator.incoming[record.key] = record
            asker.handed_over.add(record.key)
            self.answer(request, "taken")
            isolator.channel.send("suspect", job=message["job"], failures=message["failures"], format=message["format"])
