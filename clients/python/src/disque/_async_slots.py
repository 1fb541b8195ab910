"""The tasks of a running asyncio `Worker`."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Coroutine, Sequence
from typing import Any

from ._async_wire import AsyncWire
from ._core import Core
from ._delivery import Delivery, Outcome
from ._process import WorkerProcess
from ._protocol import Call
from ._registry import Functions
from ._work import CLEANUP, POLL, WAIT, is_at_most_once, next_pause
from .cancellation import JobAborted, Reason
from .errors import AccessDenied, DisqueError
from .jobs import Job

#: Each fetching task needs a connection.
FETCHERS = 8


class TaskDelivery(Delivery):
    #: Prepares the job, and then runs its code.
    handler: asyncio.Task[Outcome]

    def __init__(self, job: Job, functions: Functions[Any]) -> None:
        super().__init__(job, functions)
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
        process: WorkerProcess,
    ) -> None:
        self._run = wire.run
        self._core = core
        self._functions = functions
        self._invoke = invoke
        self._stopping = stopping
        self._process = process
        self._running: dict[str, TaskDelivery] = {}
        #: The running ones, and those whose outcome the server has not confirmed.
        self._unsettled: set[TaskDelivery] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        #: All handlers that have not returned, also those whose jobs have been given back.
        self._handlers: set[asyncio.Task[Outcome]] = set()
        self._is_closed = False
        self.failure: BaseException | None = None

    def start(self, size: int, threads: int) -> None:
        """Tasks that are plain functions have fetchers of their own, which take a job only if a thread is free."""
        free, free_threads = asyncio.Semaphore(size), asyncio.Semaphore(threads)

        def needs_thread(queue: str) -> bool:
            task = self._functions._tasks.get(queue)
            return threads < size and task is not None and task._needs_thread

        # An idle fetcher holds a slot, so those for coroutines leave enough of them for the threads.
        shared = size - threads if any(map(needs_thread, self._functions._queues())) else size
        for _ in range(min(shared, FETCHERS)):
            self._start(self._fetch(lambda queue: not needs_thread(queue), [free]))
        for _ in range(min(threads, FETCHERS)):
            self._start(self._fetch(needs_thread, [free_threads, free]))

    def maintain(self, size: int) -> None:
        for chore in self._process.poll(self._core, size):
            self._start(self._run_chore(chore))

    def is_idle(self) -> bool:
        return len(self._tasks) <= sum(map(self._process.is_hung, self._running.values()))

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
        for task in (*self._tasks, *self._handlers):
            task.cancel()

    def _start(self, coroutine: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _run_chore(self, chore: Call[None]) -> None:
        try:
            await self._run(chore)
        except Exception as error:
            self.failure = error
            self._stopping.set()

    def _is_fetching(self) -> bool:
        return not (self._stopping.is_set() or self._process.is_retiring)

    async def _fetch(self, is_wanted: Callable[[str], bool], slots: Sequence[asyncio.Semaphore]) -> None:
        failures = 0
        while self._is_fetching():
            if not any(map(is_wanted, self._functions._queues())):
                await asyncio.sleep(WAIT / 4)  # A function can still be registered.
                continue
            for free in slots:
                await free.acquire()
            job = None
            try:
                job = await self._fetch_one(is_wanted)
                failures = 0
            except AccessDenied as error:
                self.failure = error
                self._stopping.set()
            except DisqueError as error:
                self._process.log_fetch_error(error)
                failures += 1
                await asyncio.sleep(next_pause(failures))
            if not (job and await self._begin(job, slots)):
                _release(slots)

    async def _fetch_one(self, is_wanted: Callable[[str], bool]) -> Job | None:
        if self._stopping.is_set() or not self._process.begin_fetch():
            await asyncio.sleep(POLL if self._is_fetching() else 0)
            return None
        jobs: list[Job] = []
        try:
            queues = list(filter(is_wanted, self._functions._fetch_order()))
            jobs = self._process.take_handed_over() or await self._run(self._core.fetch(queues, 1, WAIT, None))
        finally:
            job = self._process.end_fetch(jobs)
        return job

    async def _begin(self, job: Job, slots: Sequence[asyncio.Semaphore]) -> bool:
        """Return whether the job has taken a slot."""
        if running := self._running.get(job.id):
            running.lease.redelivered(job)
            self._process.settled(job)
            return False
        # A job that cannot be given back gets the rest of the grace period.
        if self._is_closed if is_at_most_once(job) else self._stopping.is_set():
            await self._run(Delivery(job, self._functions).put_back(self._core))
            self._process.settled(job)
            return False
        self._running[job.id] = delivery = TaskDelivery(job, self._functions)
        delivery.handler = asyncio.create_task(self._handle(delivery))
        self._handlers.add(delivery.handler)
        delivery.handler.add_done_callback(self._handlers.discard)
        self._unsettled.add(delivery)
        self._start(self._watch(delivery, slots))
        return True

    async def _handle(self, delivery: TaskDelivery) -> Outcome:
        timer = None
        try:
            if outcome := await self._run(self._process.prepare(self._core, delivery)):
                return outcome
            if (limit := delivery.deadline - time.monotonic()) < math.inf:
                timer = asyncio.get_running_loop().call_later(limit, delivery.abort, "time-limit")
            return await self._invoke(delivery.job)
        finally:
            if timer:
                timer.cancel()
            self._process.release(delivery)

    async def _watch(self, delivery: TaskDelivery, slots: Sequence[asyncio.Semaphore]) -> None:
        try:
            while not (delivery.handler.done() or self._should_abandon(delivery)):
                if self._process.is_hung(delivery) and self._process.is_supervised:
                    _release(slots)  # Other jobs run until the process is replaced.
                    slots = ()
                if (until_renewal := delivery.due - time.monotonic()) > 0:
                    await asyncio.wait([delivery.handler], timeout=min(until_renewal, WAIT))
                else:
                    await self._run(delivery.renew(self._core))
            del self._running[delivery.job.id]
            self._process.has_aborted |= delivery.aborted is not None
            if not self._process.leaves_to_supervisor(delivery):
                await self._run(delivery.settle(self._core, delivery.outcome(), lambda: self._is_closed))
                self._process.settled(delivery.job)
            self._unsettled.discard(delivery)
        finally:
            _release(slots)

    def _should_abandon(self, delivery: TaskDelivery) -> bool:
        """Under a supervisor, a job keeps its lease until its code has stopped, if need be with the process."""
        return time.monotonic() >= delivery.abandon_at and (self._is_closed or not self._process.is_supervised)


def _release(slots: Sequence[asyncio.Semaphore]) -> None:
    for free in slots:
        free.release()
