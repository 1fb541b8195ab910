"""The tasks of a running asyncio `Worker`."""

from __future__ import annotations

import asyncio
import math
import time
import types
from collections import deque
from collections.abc import Callable, Coroutine, Generator, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from ._async_wire import AsyncWire
from ._core import Core
from ._delivery import Delivery, Outcome
from ._fetches import Fetch, QueueFilter
from ._process import WorkerProcess
from ._protocol import Call
from ._registry import Functions
from ._threads import on_thread
from ._work import CLEANUP, WAIT, is_at_most_once, next_pause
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
        self.timer: asyncio.TimerHandle | None = None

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


@dataclass
class Fetchers:
    """The tasks that fetch one kind of job."""

    is_wanted: QueueFilter
    #: A job takes one of each.
    slots: Sequence[asyncio.Semaphore]
    #: What those fetchers wait for that are not needed now.
    spare: deque[asyncio.Future[None]] = field(default_factory=deque)

    def wake_one(self) -> None:
        if self.spare and not (waiter := self.spare.popleft()).done():
            waiter.set_result(None)


class AsyncSlots:
    """A few tasks fetch while slots are free. Each job has one task for its handler and one for its lease.

    Each job that arrives wakes a spare fetcher. One that gets no job rests again, unless no other GETJOB is open.
    """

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
        self._fetchers: list[Fetchers] = []
        self._is_closed = self._had_jobs = False
        self.failure: BaseException | None = None

    def start(self, size: int, threads: int) -> None:
        """Tasks that are plain functions have fetchers of their own, which take a job only if a thread is free."""
        free, free_threads = asyncio.Semaphore(size), asyncio.Semaphore(threads)

        def needs_thread(queue: str) -> bool:
            task = self._functions._tasks.get(queue)
            return threads < size and task is not None and task._needs_thread

        # An idle fetcher holds a slot, so those for coroutines leave enough of them for the threads.
        shared = size - threads if any(map(needs_thread, self._functions._queues())) else size
        self._fetchers = [
            Fetchers(lambda queue: not needs_thread(queue), [free]),
            Fetchers(needs_thread, [free_threads, free]),
        ]
        for fetchers, count in zip(self._fetchers, (shared, threads), strict=True):
            for _ in range(min(count, FETCHERS)):
                self._start(self._fetch(fetchers))

    def maintain(self, size: int) -> None:
        for chore in self._process.poll(self._core, size):
            self._start(self._run_chore(chore))
        self._wake_spare()

    def had_jobs(self) -> bool:
        """Whether there were jobs since the last call."""
        had_jobs, self._had_jobs = self._had_jobs, False
        return had_jobs or bool(self._unsettled) or self._process.is_retiring

    def is_idle(self) -> bool:
        return len(self._tasks) <= sum(map(self._process.is_hung, self._running.values()))

    async def close(self) -> None:
        """Cancel the handlers that are still running, and give their jobs back."""
        self._stopping.set()
        self._is_closed = True
        self._wake_spare()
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

    def _wake_spare(self) -> None:
        for fetchers in self._fetchers:
            while fetchers.spare and not self._is_fetching():
                fetchers.wake_one()
            if fetchers.spare and self._process.needs_fetch(fetchers.is_wanted):
                fetchers.wake_one()

    async def _fetch(self, fetchers: Fetchers) -> None:
        failures, is_spare = 0, True
        # A fetcher without queues must not wait for a slot. It rests, since a function can still be registered.
        has_queues = any(map(fetchers.is_wanted, self._functions._queues()))
        while self._is_fetching():
            fetch = await self._begin_fetch(fetchers, is_spare=is_spare) if has_queues else None
            if not fetch:
                if self._is_fetching():
                    fetchers.spare.append(waiter := asyncio.get_running_loop().create_future())
                    await waiter
                is_spare, has_queues = False, True
                continue
            jobs = None
            try:
                jobs = fetch.jobs or await self._run(self._core.fetch(fetch.queues, 1, WAIT, None))
            except AccessDenied as error:
                self.failure = error
                self._stopping.set()
            except DisqueError as error:
                self._process.log_fetch_error(error)
            finally:
                delivery = self._process.end_fetch(fetch, jobs, TaskDelivery)
            failures, is_spare = failures + 1 if jobs is None else 0, delivery is None
            if delivery:
                fetchers.wake_one()
            if not (delivery and await self._begin(delivery, fetchers.slots)):
                _release(fetchers.slots)
            if failures and self._is_fetching():
                await asyncio.sleep(next_pause(failures))

    async def _begin_fetch(self, fetchers: Fetchers, *, is_spare: bool) -> Fetch | None:
        """Take a slot for the fetch, if there is one to make."""
        for free in fetchers.slots:
            await free.acquire()
        fetch = self._process.begin_fetch(fetchers.is_wanted, only_if_needed=is_spare) if self._is_fetching() else None
        if not fetch:
            _release(fetchers.slots)
        return fetch

    async def _begin(self, delivery: TaskDelivery, slots: Sequence[asyncio.Semaphore]) -> bool:
        """Return whether the job has taken a slot."""
        job, self._had_jobs = delivery.job, True
        if running := self._running.get(job.id):
            self._process.merge(running, delivery)
            return False
        # A job that cannot be given back gets the rest of the grace period.
        if self._is_closed if is_at_most_once(job) else self._stopping.is_set():
            await self._run(delivery.put_back(self._core))
            self._process.settled(delivery)
            return False
        self._running[job.id] = delivery
        delivery.handler = asyncio.create_task(self._handle(delivery))
        self._handlers.add(delivery.handler)
        delivery.handler.add_done_callback(self._handlers.discard)
        self._unsettled.add(delivery)
        self._start(self._watch(delivery, slots))
        return True

    async def _handle(self, delivery: TaskDelivery) -> Outcome:
        try:
            if outcome := await self._run(self._process.prepare(self._core, delivery)):
                return outcome
            self._set_timer(delivery)
            on_thread.set(partial(self._on_thread, delivery))
            outcome = await self._observed(delivery, self._invoke(delivery.job))
            if delivery.aborted == "time-limit" and outcome.error:
                await self._run(self._process.await_subprocesses(delivery))
            return outcome
        finally:
            if delivery.timer:
                delivery.timer.cancel()
            self._process.release(delivery)

    def _on_thread(self, delivery: TaskDelivery) -> None:
        delivery.enter_thread()
        self._process.reporter.update(delivery)

    @types.coroutine
    def _observed(self, delivery: TaskDelivery, code: Coroutine[Any, Any, Outcome]) -> Generator[Any, Any, Outcome]:
        """Await a job's code, and record when it occupies the event loop. That shows which job blocks the loop."""
        resume: Callable[[Any], Any] = code.send
        value: Any = None
        while True:
            self._process.reporter.set_on_loop(delivery)
            began_at = time.monotonic()
            try:
                awaited = resume(value)
            except StopIteration as end:
                outcome: Outcome = end.value
                return outcome
            finally:
                delivery.loop_time += time.monotonic() - began_at
                self._process.reporter.set_on_loop(None)
            try:
                resume, value = code.send, (yield awaited)
            except BaseException as error:
                resume, value = code.throw, error

    def _set_timer(self, delivery: TaskDelivery) -> None:
        if (left := delivery.deadline - time.monotonic()) < math.inf:
            delivery.timer = asyncio.get_running_loop().call_later(left, self._on_timer, delivery, delivery.deadline)

    def _on_timer(self, delivery: TaskDelivery, deadline: float) -> None:
        self._process.extend_limits_if_frozen()
        if delivery.deadline > deadline:
            self._set_timer(delivery)
        else:
            delivery.abort("time-limit")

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
                self._process.settled(delivery)
            self._unsettled.discard(delivery)
            if delivery.job.queue in self._functions._concurrency:
                self._wake_spare()
        finally:
            _release(slots)

    def _should_abandon(self, delivery: TaskDelivery) -> bool:
        """Under a supervisor, a job keeps its lease until its code has stopped, if need be with the process."""
        return time.monotonic() >= delivery.abandon_at and (self._is_closed or not self._process.is_supervised)


def _release(slots: Sequence[asyncio.Semaphore]) -> None:
    for free in slots:
        free.release()
