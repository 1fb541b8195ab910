"""The worker with threads and processes."""

from __future__ import annotations

import inspect
import signal
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from typing import Any

from ._client import _tracing
from ._connection import _fork
from ._tasks import _flask, _handlers
from ._tasks._shared_loop import LoopBlocked
from ._nodes import Tls
from ._client._options import Duration
from ._worker._registry import DEPLOY_WINDOW, REPORT_TIMEOUT, Functions, logging_other_errors
from ._work import CLEANUP, POLL, GiveUp, Snooze, TryAgain, _current_job, log
from .cancellation import JobAborted
from .client import Disque
from .jobs import Job

# A producer declares its tasks with a worker too, and never needs these.
lazy from ._supervision import _starters
lazy from ._worker._child import StartInterrupted, StopRequests, enable_loggers
lazy from ._worker._delivery import Outcome
lazy from ._worker._slots import Slots
lazy from ._supervision._supervisor import Supervisor
lazy from ._worker._process import WorkerProcess

__all__ = ["GiveUp", "Snooze", "TryAgain", "Worker"]

#: Seconds for which a job may have blocked the event loop before an async `on_stop` hook is given up.
STOP_HOOK_PATIENCE = 5.0


class Worker(Functions[Callable[[Job], Any]]):
    """Fetches jobs and hands them to functions.

    >>> worker = Worker("localhost:7711", threads=10)
    >>> @worker.on("emails")
    ... def send(job):
    ...     print(job.text)
    >>> worker.run()

    A function that returns has done its job, and the text, bytes or JSON value that it returns is the result for whoever waits. If it raises, the job is given back, to be tried again; `TryAgain` and `GiveUp` say
    more. While a function works, the lease of its job is renewed. SIGTERM and SIGINT stop the worker: it fetches nothing more,
    functions have `grace` seconds to end, and what is still under way then is given back.
    """

    def __init__(
        self,
        nodes: str | Iterable[str] = "localhost:7711",
        *,
        threads: int = 10,
        grace: float = 30.0,
        client: Callable[[], Disque] | None = None,
        time_limit: float | None = None,
        tls: Tls | None = None,
        max_tasks: int | None = None,
        max_memory: int | None = None,
        deploy_window: Duration = DEPLOY_WINDOW,
        queue_prefix: str = "",
    ) -> None:
        """`client`: makes the client, if it needs more options than `nodes` and `tls`. `time_limit`: seconds per job.

        A process is replaced after `max_tasks` jobs, or once it uses `max_memory` bytes; without a supervisor, `run` returns then.
        `deploy_window`: how long a job whose task or arguments this worker does not know waits for a newer worker.
        `queue_prefix`: begins the queue name of each task, but not those of handlers.
        """
        super().__init__(time_limit, grace=grace, max_tasks=max_tasks, max_memory=max_memory, deploy_window=deploy_window, queue_prefix=queue_prefix)
        if client and tls:
            raise ValueError("give tls to the client that `client` makes")
        self.threads = threads
        self._open = client or (lambda: Disque(nodes, tls=tls))
        self._stopping = threading.Event()
        self._hurry = threading.Event()
        _fork.reset_in_child(self)

    def _after_fork(self) -> None:
        # Events contain locks, which may have been held at the fork.
        self._stopping = threading.Event()
        self._hurry = threading.Event()

    def stop(self) -> None:
        """Ends `run`, from any thread; said twice, without waiting for functions. If the worker is not running, it ends the next `run`."""
        if self._stopping.is_set():
            self._hurry.set()
        self._stopping.set()

    def run(self, processes: int = 1) -> None:
        """Works until it is stopped. With several processes each has all the threads; one that dies is replaced."""
        self._check()
        try:
            if processes > 1:
                Supervisor(_starters.forking(self._serve), processes, self._poll).run()
            else:
                self._serve(StopRequests())
        finally:
            # Threads that were left to their handlers keep the old events.
            self._stopping, self._hurry = threading.Event(), threading.Event()

    def _check(self) -> None:
        super()._check()
        if self.threads < 1:
            raise ValueError("threads must be at least 1")

    def _poll(self, requests: StopRequests) -> None:
        requests.check_supervisor()
        # Signal handlers write these too, so they are only ever set.
        if self._stopping.is_set():
            requests.stop = True
        if self._hurry.is_set():
            requests.force = True

    def _serve(self, requests: StopRequests) -> None:
        self._check()
        enable_loggers()
        process = WorkerProcess(self, requests)
        with self._open() as disque, ExitStack() as cleanup:
            if threading.current_thread() is threading.main_thread():
                for number in requests.signals:
                    previous = signal.signal(number, requests.on_signal)
                    cleanup.callback(signal.signal, number, previous or signal.SIG_DFL)
                    _fork.reset_signal_in_child(number)
                requests.unblock()
            if not self._run_start_hooks(requests):
                return
            for hook in reversed(self._stop_hooks):
                cleanup.callback(_run_stop_hook, hook)
            for sender in cleanup.enter_context(self._outbox_senders.running(requests.channel)):
                cleanup.enter_context(sender)
            slots = Slots(disque, self, self._invoke, self._stopping, process)
            cleanup.callback(slots.close)
            log.info("%d threads wait for jobs of %s", self.threads, ", ".join(self._queues()))
            while not (requests.stop or (process.is_retiring and slots.is_idle())):
                slots.maintain(self.threads)
                slots.rest(POLL)
                self._poll(requests)
            self._stopping.set()
            self._drain(slots, requests, self.grace)
            slots.announce_shutdown()
            self._drain(slots, requests, CLEANUP)
        if slots.failure:
            raise slots.failure
        process.finish()

    def _run_start_hooks(self, requests: StopRequests) -> bool:
        """Return False if a signal has interrupted them."""
        try:
            with requests.logging_failure(), requests.interrupting():
                for hook in self._start_hooks:
                    _handlers.resolve_blocking(hook())
        except StartInterrupted:
            return False
        enable_loggers()
        return True

    def _enter_hooks(self, stack: ExitStack, job: Job) -> None:
        stack.callback(_current_job.reset, _current_job.set(job))
        stack.enter_context(_tracing.tracer.process(job))
        for hook in self._around:
            stack.enter_context(hook(job))  # type: ignore[arg-type]

    def _raise_in_hooks(self, job: Job, error: Exception) -> None:
        def report() -> None:
            with logging_other_errors(job, error), ExitStack() as stack:
                self._enter_hooks(stack, job)
                raise error

        thread = threading.Thread(target=report, name="disque-hooks", daemon=True)
        thread.start()
        thread.join(REPORT_TIMEOUT)

    def _drain(self, slots: Slots, requests: StopRequests, seconds: float) -> None:
        until = time.monotonic() + seconds
        while not (slots.is_idle() or requests.force) and time.monotonic() < until:
            slots.maintain(self.threads)
            time.sleep(POLL / 5)
            self._poll(requests)

    def _invoke(self, job: Job) -> Outcome:
        result = None
        try:
            with _flask.PoppingContexts(), ExitStack() as stack:
                self._enter_hooks(stack, job)
                try:
                    returned = self.by_queue[job._task_queue](job)
                    if inspect.isawaitable(returned):  # The event loop gives it a copy of the context.
                        returned = _flask.popping_contexts_after(_handlers.resolve(returned))
                    result = self._checked_result(job, _handlers.resolve_blocking(returned))
                finally:
                    if self._has_unreported_time_limit(job):
                        raise JobAborted("time-limit")
        except BaseException as error:
            return Outcome(error=error)
        return Outcome(result)


def _run_stop_hook(hook: Callable[[], object]) -> None:
    try:
        _handlers.resolve_blocking(hook(), patience=STOP_HOOK_PATIENCE)
    except LoopBlocked:
        log.error("an on_stop hook is skipped, since a job that has outlasted the grace period blocks the event loop")
