"""The tasks of a running asyncio `Worker`."""

import asyncio
import math
import time
import types
from collections.abc import Callable, Coroutine, Generator
from contextvars import copy_context
from functools import partial
from typing import Any

from .._async_wire import AsyncWire
from .._connection._pool import process_name
from .._connection._protocol import Call
from .._core import Core
from .._tasks._threads import on_thread
from .._work import CLEANUP, WAIT, is_at_most_once, new_job_context
from ..cancellation import JobAborted, Reason
from ..errors import AccessDenied
from ..jobs import Job
from ._chunk import Chunk
from ._delivery import Delivery, Outcome
from ._fetches import Fetch
from ._process import WorkerProcess
from ._registry import Functions


class TaskDelivery(Delivery):
    #: Prepares the job, and then runs its code.
    handler: asyncio.Task[Outcome]

    def __init__(self, job: Job, functions: Functions[Any]) -> None:
        super().__init__(job, functions)
        #: Its failure is logged in this context too.
        self.context = new_job_context()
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


class TaskChunk(Chunk, TaskDelivery):
    pass


class AsyncSlots:
    """Runs the jobs of an asyncio worker.

    Each fetch is a task. Each job has one task for its handler, and one for its lease and its outcome.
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
        core.pool.name = process_name()
        self._functions = functions
        self._invoke = invoke
        self._stopping = stopping
        self._process = process
        self._context = copy_context()
        self._running: dict[str, TaskDelivery] = {}
        #: The running ones, and those whose outcome the server has not confirmed.
        self._unsettled: set[TaskDelivery] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        #: All handlers that have not returned, also those whose jobs have been given back.
        self._handlers: set[asyncio.Task[Outcome]] = set()
        #: Jobs that have begun since the last `maintain`. Most end before their lease needs a task.
        self._unwatched: set[TaskDelivery] = set()
        self._is_closed = self._had_jobs = self._will_fetch = False
        self._chunk_timer: asyncio.TimerHandle | None = None
        self.failure: BaseException | None = None

    def maintain(self, size: int, threads: int) -> None:
        """Up to `threads` of the `size` jobs may be plain functions."""
        for chore in self._process.poll(self._core, size):
            self._start(self._run_chore(chore))
        self._process.set_capacity(size, threads if threads < size else None)
        self._watch_all()
        self._start_fetches()

    def had_jobs(self) -> bool:
        """Whether there were jobs since the last call."""
        had_jobs, self._had_jobs = self._had_jobs, False
        return had_jobs or bool(self._unsettled) or self._process.is_retiring or self._process.has_parked_jobs

    def is_idle(self) -> bool:
        if self._process.has_parked_jobs:
            return False
        return len(self._tasks) + len(self._unwatched) <= sum(map(self._process.is_hung, self._running.values()))

    async def close(self) -> None:
        """Cancel the handlers that are still running, and give their jobs back."""
        self._stopping.set()
        self._is_closed = True
        self._watch_all()
        self._start(self._run_chore(self._process.put_back_parked(self._core)))
        for delivery in self._running.values():
            delivery.abort("shutdown")
        try:
            if self._tasks:
                with self._functions._closing():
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

    def _start_fetches(self) -> None:
        self._will_fetch = False
        if self._is_closed:
            return
        while chunk := self._process.due_chunk(TaskChunk, is_ending=not self._is_fetching()):
            self._begin(chunk)
        self._wake_for_chunk()
        while self._is_fetching() and (fetch := self._process.begin_fetch()):
            self._start(self._fetch(fetch))
        while self._is_fetching() and isinstance(call := self._process.waiting_call(), TaskChunk):
            self._begin(call)

    def _wake_for_chunk(self) -> None:
        if self._chunk_timer:
            self._chunk_timer.cancel()
        delay, loop = self._process.until_chunk_is_due(), asyncio.get_running_loop()
        self._chunk_timer = None if delay is None else loop.call_later(delay, self._start_fetches)

    def _fetch_soon(self) -> None:
        """The slots that become free in one iteration of the loop share a fetch."""
        if not self._will_fetch:
            self._will_fetch = True
            asyncio.get_running_loop().call_soon(self._start_fetches, context=self._context.copy())

    async def _fetch(self, fetch: Fetch) -> None:
        try:
            deliveries = await self._run(self._process.fetch(self._core, fetch, TaskDelivery))
        except AccessDenied as error:
            self.failure = error
            return self._stopping.set()
        for delivery in deliveries:
            if running := self._running.get(delivery.name):
                self._process.merge(running, delivery)
            # A job that cannot be given back gets the rest of the grace period.
            elif self._is_closed if is_at_most_once(delivery.job) else self._stopping.is_set():
                await self._run(delivery.put_back(self._core))
                self._process.settled(delivery)
            else:
                self._begin(delivery)
        # This comes after the handlers' first steps, so no reply arrives unread while one of those blocks the loop.
        self._fetch_soon()

    def _begin(self, delivery: TaskDelivery) -> None:
        self._had_jobs = True
        self._running[delivery.name] = delivery
        self._unsettled.add(delivery)
        self._unwatched.add(delivery)
        delivery.handler = delivery.context.run(asyncio.create_task, self._handle(delivery))
        self._handlers.add(delivery.handler)
        delivery.handler.add_done_callback(partial(self._on_handler_done, delivery))

    def _begin_next_call(self, delivery: TaskDelivery) -> None:
        # A new delivery copies the current context, which must not be that of the last call.
        if isinstance(delivery, Chunk) and (successor := self._context.copy().run(self._process.next_call, delivery)):
            self._begin(successor)

    def _on_handler_done(self, delivery: TaskDelivery, handler: asyncio.Task[Outcome]) -> None:
        self._handlers.discard(handler)
        if delivery in self._unwatched:
            self._start_watching(delivery)

    def _watch_all(self) -> None:
        for delivery in list(self._unwatched):
            self._start_watching(delivery)

    def _start_watching(self, delivery: TaskDelivery) -> None:
        self._unwatched.remove(delivery)
        delivery.context.run(self._start, self._watch(delivery))

    async def _handle(self, delivery: TaskDelivery) -> Outcome:
        try:
            if outcome := await self._run(self._process.prepare(self._core, delivery)):
                return outcome
            self._set_timer(delivery)
            on_thread.set(partial(self._on_thread, delivery))
            outcome = await self._observed(delivery, self._invoke(delivery.job))
            if delivery.aborted == "time-limit" and outcome.error:
                await self._run(self._process.await_background(delivery))
            elif delivery.aborted == "time-limit" and self._process.is_hung(delivery):
                return Outcome(error=JobAborted("time-limit"))  # The hooks have seen this failure already.
            return delivery.unless_cut_short(outcome)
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

    async def _watch(self, delivery: TaskDelivery) -> None:
        while not (delivery.handler.done() or self._should_abandon(delivery)):
            if (until_renewal := delivery.due - time.monotonic()) > 0:
                await asyncio.wait([delivery.handler], timeout=min(until_renewal, WAIT))
            else:
                await self._run(delivery.renew(self._core))
        del self._running[delivery.name]
        self._process.has_aborted |= delivery.aborted is not None
        if not self._process.leaves_to_supervisor(delivery):
            outcome = delivery.outcome()
            if not (delivery.aborted or self._stopping.is_set()):
                self._begin_next_call(delivery)
            await self._run(delivery.settle(self._core, outcome, lambda: self._is_closed))
            outcome.discard_error()
            self._process.settled(delivery)
            self._fetch_soon()
        self._unsettled.discard(delivery)

    def _should_abandon(self, delivery: TaskDelivery) -> bool:
        """A job keeps its lease until its code has stopped, if need be with the process."""
        return self._is_closed and time.monotonic() >= delivery.abandon_at
