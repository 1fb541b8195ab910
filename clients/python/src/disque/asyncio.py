"""The same for asyncio: `Disque` and `Worker` with coroutines."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable
from contextlib import AsyncExitStack, suppress
from typing import Any

from ._client import _tracing
from ._connection import _fork
from ._connection._context import Assignment
from ._supervision import _starters
from ._tasks import _flask, _handlers
from ._worker import _around, _signals
from ._async_client import Disque
from ._worker._async_slots import AsyncSlots
from ._worker._background import ReportingExecutor
from ._worker._child import StopRequests, enable_loggers
from ._worker._delivery import Outcome
from ._nodes import Tls
from ._client._options import Duration
from ._worker._process import WorkerProcess
from ._worker._registry import DEPLOY_WINDOW, REPORT_TIMEOUT, Functions, logging_other_errors
from ._supervision._supervisor import Supervisor
from ._work import IDLE_POLL, POLL, GiveUp, Snooze, TryAgain, _current_job, log
from .cancellation import JobAborted
from .jobs import Job

__all__ = ["Disque", "GiveUp", "Job", "Snooze", "TryAgain", "Worker"]


class Worker(Functions[Callable[[Job], Awaitable[Any]]]):
    """As `disque.Worker`, with coroutines in tasks."""

    _is_async = True

    def __init__(
        self,
        nodes: str | Iterable[str] = "localhost:7711",
        *,
        tasks: int = 100,
        grace: float = 30.0,
        client: Callable[[], Disque] | None = None,
        time_limit: float | None = None,
        tls: Tls | None = None,
        max_tasks: int | None = None,
        max_memory: int | None = None,
        deploy_window: Duration = DEPLOY_WINDOW,
        threads: int = 32,
        queue_prefix: str = "",
    ) -> None:
        """`client`: makes the client, if it needs more options than `nodes` and `tls`. `time_limit`: seconds per job.

        A process is replaced after `max_tasks` jobs, or once it uses `max_memory` bytes; without a supervisor, `run` returns then.
        `deploy_window`: how long a job whose task or arguments this worker does not know waits for a newer worker.
        `queue_prefix`: begins the queue name of each task, but not those of handlers.
        `threads`: how many of the `tasks` jobs may be plain functions, each in a thread.
        """
        super().__init__(time_limit, grace=grace, max_tasks=max_tasks, max_memory=max_memory, deploy_window=deploy_window, queue_prefix=queue_prefix)
        if client and tls:
            raise ValueError("give tls to the client that `client` makes")
        self.tasks = tasks
        self.threads = threads
        self._open = client or (lambda: Disque(nodes, tls=tls))
        self._stopping = asyncio.Event()
        _fork.reset_in_child(self)

    def _after_fork(self) -> None:
        # The event may be bound to the parent's event loop.
        self._stopping = asyncio.Event()

    def stop(self) -> None:
        """Ends `run`, or the next one if the worker is not running."""
        self._stopping.set()

    async def run(self) -> None:
        """Works until it is stopped, by `stop`, SIGTERM or SIGINT. The application's own signal handlers are called too."""
        try:
            await self._work(StopRequests())
        finally:
            self._stopping = asyncio.Event()

    def run_processes(self, processes: int) -> None:
        """Blocks, and runs the worker in child processes with an event loop each. One that dies is replaced."""
        self._check()
        try:
            Supervisor(_starters.forking(self._serve), processes, self._poll).run()
        finally:
            self._stopping = asyncio.Event()

    def _serve(self, requests: StopRequests) -> None:
        asyncio.run(self._work(requests))

    def _check(self) -> None:
        super()._check()
        if self.tasks < 1 or self.threads < 1:
            raise ValueError("tasks and threads must be at least 1")

    def _poll(self, requests: StopRequests) -> None:
        requests.check_supervisor()
        if self._stopping.is_set():
            requests.stop = True

    async def _work(self, requests: StopRequests) -> None:
        self._check()
        enable_loggers()
        process = WorkerProcess(self, requests)
        if process.is_supervised:
            asyncio.get_running_loop().set_default_executor(ReportingExecutor(process.record_executor_call))
        with _signals.shared(requests):
            async with self._open() as disque, AsyncExitStack() as cleanup:
                if not await self._run_start_hooks(requests):
                    return
                for hook in reversed(self._stop_hooks):
                    cleanup.push_async_callback(lambda hook: _handlers.resolve(hook()), hook)
                for sender in cleanup.enter_context(self._outbox_senders.running(requests.channel)):
                    await cleanup.enter_async_context(sender)
                slots = AsyncSlots(disque._wire, disque._core, self, self._invoke, self._stopping, process)
                cleanup.push_async_callback(slots.close)
                log.info("%d tasks wait for jobs of %s", self.tasks, ", ".join(self._queues()))
                await self._until_drained(slots, requests, process)
        if slots.failure:
            raise slots.failure
        process.finish()

    async def _run_start_hooks(self, requests: StopRequests) -> bool:
        """Return False if a signal has interrupted them. They run in this task, so that jobs inherit their context."""
        task = asyncio.current_task()
        assert task

        async def interrupt() -> None:
            while not requests.stop:
                await asyncio.sleep(POLL)
                requests.check_supervisor()
            task.cancel()

        interrupter = asyncio.create_task(interrupt())
        try:
            with requests.logging_failure():
                for hook in self._start_hooks:
                    await _handlers.resolve(hook())
        except asyncio.CancelledError:
            if not interrupter.done():
                raise
            task.uncancel()
            return False
        finally:
            interrupter.cancel()
        enable_loggers()
        return True

    async def _until_drained(self, slots: AsyncSlots, requests: StopRequests, process: WorkerProcess) -> None:
        while not (requests.stop or (process.is_retiring and slots.is_idle())):
            slots.maintain(self.tasks, self.threads)
            await asyncio.sleep(POLL if slots.had_jobs() else IDLE_POLL)
            self._poll(requests)
        self._stopping.set()
        until = time.monotonic() + self.grace
        while not (slots.is_idle() or requests.force) and time.monotonic() < until:
            slots.maintain(self.tasks, self.threads)
            await asyncio.sleep(POLL)
            self._poll(requests)

    async def _raise_in_hooks(self, job: Job, error: Exception) -> None:
        async def report() -> None:
            with logging_other_errors(job, error), Assignment(_current_job, job), _tracing.tracer.process(job):
                async with AsyncExitStack() as stack:
                    await _around.enter(stack, self._around, job)
                    raise error

        with suppress(asyncio.TimeoutError):
            await asyncio.wait_for(report(), REPORT_TIMEOUT)

    async def _invoke(self, job: Job) -> Outcome:
        result = aborted = None
        try:
            with _flask.PoppingContexts(), Assignment(_current_job, job), _tracing.tracer.process(job):
                async with AsyncExitStack() as stack:
                    await _around.enter(stack, self._around, job)
                    try:
                        result = self._checked_result(job, await _handlers.resolve(self.by_queue[job._task_queue](job)))
                    except BaseException as error:
                        # Hooks that catch `Exception` would miss a cancellation.
                        if self._has_unreported_time_limit(job) and isinstance(error, asyncio.CancelledError):
                            raise (aborted := JobAborted("time-limit")) from error
                        raise
        except (KeyboardInterrupt, GeneratorExit):
            raise
        except BaseException as error:
            aborted = None  # Its traceback refers to this frame.
            return Outcome(error=error)
        return Outcome(result, aborted)
