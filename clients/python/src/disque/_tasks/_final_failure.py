"""Calls a task's `on_final_failure`, in a worker of either kind and in a capture."""

import asyncio
import inspect
import math
import threading
import time
from collections.abc import Callable
from typing import Any

from .._work import POLL, _current_job, log, new_job_context
from ..jobs import Job
from . import _handlers
from ._threads import threads

#: It gets the task's arguments by name, and the error.
Hook = Callable[[dict[str, Any], BaseException], object]

#: Seconds for which a worker waits for the hook. It may need a lock that a hung job holds.
TIMEOUT = 30.0

#: The event loop refers to its tasks only weakly.
_unfinished: set[asyncio.Task[None]] = set()


def check(hook: object) -> None:
    if not callable(hook):
        raise TypeError(f"on_final_failure takes a function, not {hook!r}")
    _handlers.check(hook)


class FinalFailure:
    """One call of a hook. Its errors are logged."""

    def __init__(self, hook: Hook, job: Job, load: Callable[[], dict[str, Any]], error: BaseException) -> None:
        self._hook = hook
        self._job = job
        self._load = load
        self._error = error

    def run_here(self) -> None:
        new_job_context().run(self._call_blocking)

    def run_in_thread(self, deadline: Callable[[], float]) -> None:
        """Wait for `TIMEOUT` seconds at most. `deadline` may set an earlier end meanwhile, on the monotonic clock."""
        until = time.monotonic() + TIMEOUT
        thread = threading.Thread(target=self.run_here, name="disque-final-failure", daemon=True)
        thread.start()
        while thread.is_alive() and time.monotonic() < min(until, deadline()):
            thread.join(POLL)
        if thread.is_alive():
            self._log_timeout()

    async def run_in_task(self, deadline: Callable[[], float] = lambda: math.inf) -> None:
        until = time.monotonic() + TIMEOUT
        task = new_job_context().run(asyncio.create_task, self._call())
        _unfinished.add(task)
        task.add_done_callback(_unfinished.discard)
        try:
            while not task.done() and time.monotonic() < min(until, deadline()):
                await asyncio.wait([task], timeout=POLL)
        finally:
            # `wait_for` would go on waiting for a thread, which cannot be cancelled.
            if task.cancel():
                self._log_timeout()

    def _begin(self) -> object:
        return self._hook(self._load(), self._error)

    def _call_blocking(self) -> None:
        _current_job.set(self._job)
        try:
            _handlers.resolve_blocking(self._begin())
        except Exception, SystemExit:
            self._log_error()

    async def _call(self) -> None:
        _current_job.set(self._job)
        try:
            # A plain function would block the event loop.
            is_async = inspect.iscoroutinefunction(self._hook)
            await _handlers.resolve(self._begin() if is_async else await threads.run(self._begin))
        except Exception, SystemExit:
            self._log_error()

    def _log_error(self) -> None:
        log.exception("on_final_failure has failed for job %s of %s", self._job.id, self._job.queue)

    def _log_timeout(self) -> None:
        log.error("on_final_failure has not ended in time for job %s of %s", self._job.id, self._job.queue)
