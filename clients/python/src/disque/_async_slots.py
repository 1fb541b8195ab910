"""The tasks of a running asyncio `Worker`."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Coroutine
from typing import Any

from ._async_wire import AsyncWire
from ._core import Core
from ._delivery import Delivery, Outcome
from ._registry import Functions
from ._work import CLEANUP, WAIT, is_at_most_once, log, next_pause
from .cancellation import JobAborted, Reason
from .errors import AccessDenied, DisqueError
from .jobs import Job

#: Each fetching task needs a connection.
FETCHERS = 8


class TaskDelivery(Delivery):
    def __init__(self, job: Job, functions: Functions[Any], handler: asyncio.Task[Outcome]) -> None:
        super().__init__(job, functions)
        self.handler = handler
        self.aborted: Reason | None = None
        self.abandon_at = math.inf

    def abort(self, reason: Reason) -> None:
        if not self.aborted and self.handler.cancel():
            self.aborted, self.abandon_at = reason, time.monotonic() + CLEANUP
            self.job.cancellation.set(reason)

    def outcome(self) -> Outcome:
        has_ended = self.handler.done() and not self.handler.cancelled()
        outcome = self.handler.result() if has_ended else Outcome(error=asyncio.CancelledError())
        if self.aborted and isinstance(outcome.error, asyncio.CancelledError):
            return Outcome(error=JobAborted(self.aborted))
        return outcome


class AsyncSlots:
    """A few tasks fetch while slots are free. Each job has one task for its handler and one for its lease."""

    def __init__(
        self,
        wire: AsyncWire,
        core: Core,
        functions: Functions[Any],
        invoke: Callable[[Job], Coroutine[Any, Any, Outcome]],
        stopping: asyncio.Event,
        size: int,
    ) -> None:
        self._run = wire.run
        self._core = core
        self._functions = functions
        self._invoke = invoke
        self._stopping = stopping
        self._free = asyncio.Semaphore(size)
        self._running: dict[str, TaskDelivery] = {}
        #: The running ones, and those whose outcome the server has not confirmed.
        self._unsettled: set[TaskDelivery] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._is_closed = False
        self.failure: BaseException | None = None
        for _ in range(min(size, FETCHERS)):
            self._start(self._fetch())

    def is_idle(self) -> bool:
        return not self._tasks

    async def close(self) -> None:
        """Cancel the handlers that are still running, and give their jobs back."""
        self._stopping.set()
        self._is_closed = True
        for delivery in self._running.values():
            delivery.abort("shutdown")
        try:
            if self._tasks:
                await asyncio.wait(self._tasks, timeout=CLEANUP + 2 * self._core.pool.reply_timeout)
        finally:
            for delivery in self._unsettled:
                delivery.warn_unrecorded()
        for task in self._tasks:
            task.cancel()

    def _start(self, coroutine: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _fetch(self) -> None:
        failures = 0
        while not self._stopping.is_set():
            await self._free.acquire()
            jobs: list[Job] = []
            try:
                if not self._stopping.is_set():
                    jobs = await self._run(self._core.fetch(self._functions._fetch_order(), 1, WAIT, None))
                failures = 0
            except AccessDenied as error:
                self.failure = error
                self._stopping.set()
            except DisqueError as error:
                log.warning("no jobs can be fetched: %s", error)
                failures += 1
                await asyncio.sleep(next_pause(failures))
            if not (jobs and await self._begin(self._functions._receive(jobs[0]))):
                self._free.release()

    async def _begin(self, job: Job) -> bool:
        """Return whether the job has taken a slot."""
        if running := self._running.get(job.id):
            running.lease.redelivered(job)
            return False
        # A job that cannot be given back gets the rest of the grace period.
        if self._is_closed if is_at_most_once(job) else self._stopping.is_set():
            await self._run(Delivery(job, self._functions).put_back(self._core))
            return False
        self._running[job.id] = delivery = TaskDelivery(job, self._functions, asyncio.create_task(self._invoke(job)))
        self._unsettled.add(delivery)
        self._start(self._watch(delivery))
        return True

    async def _watch(self, delivery: TaskDelivery) -> None:
        # A timer, because a renewal can take seconds.
        limit = delivery.deadline - time.monotonic()
        timer = asyncio.get_running_loop().call_later(limit, delivery.abort, "time-limit") if limit < math.inf else None
        try:
            while not delivery.handler.done() and time.monotonic() < delivery.abandon_at:
                if (until_renewal := delivery.due - time.monotonic()) > 0:
                    await asyncio.wait([delivery.handler], timeout=min(until_renewal, WAIT))
                else:
                    await self._run(delivery.renew(self._core))
            del self._running[delivery.job.id]
            await self._run(delivery.settle(self._core, delivery.outcome(), lambda: self._is_closed))
            self._unsettled.discard(delivery)
        finally:
            if timer:
                timer.cancel()
            self._free.release()
