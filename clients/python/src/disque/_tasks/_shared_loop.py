"""The one event loop of a process in which threads run their coroutines.

An asynchronous client works only in the loop in which it has connected, so the jobs that share one must share a loop.
The loop starts with the first coroutine, and lasts until the process exits. So do the tasks that a job leaves behind,
since they may belong to such a client. Only those that a failed job has waited for are cancelled.
"""

import asyncio
import atexit
import concurrent.futures
import contextvars
import math
import sys
import threading
import time
import traceback
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple

from .._connection import _fork
from .._connection._lending import LendableLoop
from .._work import CLEANUP, LONGEST_FREEZE, POLL, _current_job
from ._branches import Branches

#: The most threads for `asyncio.to_thread`. With asyncio's default of a few, jobs would wait for each other's calls.
EXECUTOR_THREADS = 1024

#: Called with True before each callback of the job that has set it, and with False afterwards.
on_step: contextvars.ContextVar[Callable[[bool], None] | None] = contextvars.ContextVar("on_step", default=None)
_current_visit: contextvars.ContextVar[Visit] = contextvars.ContextVar("visit")


class LoopBlocked(Exception):
    """A coroutine was given up, because another one blocks the loop."""


class Visit:
    """The time for which one thread waits for a coroutine. That coroutine's subtasks belong to it too."""

    def __init__(self, loop: SharedLoop) -> None:
        self.loop = loop
        self.on_step = on_step.get()
        self.executor_calls: set[concurrent.futures.Future[Any]] = set()
        self.branches = Branches(self._has_started)
        #: Seconds for which its finished steps have blocked the loop.
        self.finished_time = 0.0
        self._blocked_before = loop.blocked_time()
        self._taken_delay = 0.0

    def own_time(self) -> float:
        """Seconds for which it has blocked the loop."""
        finished, step = self.finished_time, self.loop.step
        return finished + (step.blocked_time() if step and step.visit is self else 0)

    def take_delay(self) -> float:
        """Seconds for which others have blocked the loop since the last call, and `LONGEST_FREEZE` at most in all."""
        total = min(self.loop.blocked_time() - self._blocked_before - self.own_time(), LONGEST_FREEZE)
        delay = max(0, total - self._taken_delay)
        self._taken_delay += delay
        return delay

    def cancel(self, patience: float = 0) -> None:
        """Cancel its branches, and wait up to `patience` seconds for their end."""
        if not self.branches.have_ended():
            # In an empty context, the cancelling task belongs to no visit.
            ended = contextvars.Context().run(asyncio.run_coroutine_threadsafe, self.branches.cancel(), self.loop)
            concurrent.futures.wait([ended], patience)

    def frames(self) -> list[traceback.FrameSummary]:
        """Where its code blocks the loop, or else where its tasks wait."""
        if (step := self.loop.step) and step.visit is self and (frame := sys._current_frames().get(step.thread)):
            return traceback.extract_stack(frame)
        graphs = filter(None, map(asyncio.capture_call_graph, self._tasks()))
        frames = (entry.frame for graph in graphs for entry in reversed(graph.call_stack))
        return traceback.StackSummary.extract((frame, frame.f_lineno) for frame in frames)

    def _tasks(self) -> list[asyncio.Task[Any]]:
        return [task for task in asyncio.all_tasks(self.loop) if self._has_started(task)]

    def _has_started(self, task: asyncio.Task[Any]) -> bool:
        return task.get_context().get(_current_visit) is self


class Step(NamedTuple):
    """The callback that the loop is running."""

    visit: Visit
    #: On the monotonic clock.
    began_at: float
    thread: int

    def blocked_time(self) -> float:
        """Its length so far. A short step does not count, or a busy loop would extend every time limit."""
        length = time.monotonic() - self.began_at
        return length if length >= POLL else 0


class SharedLoop(LendableLoop):
    """Also records whose callbacks occupy it, so that a worker can tell a job that blocks it from those that wait."""

    def __init__(self) -> None:
        self.step: Step | None = None
        self._finished_time = 0.0
        super().__init__()
        self.set_default_executor(concurrent.futures.ThreadPoolExecutor(EXECUTOR_THREADS, "asyncio"))

    def blocked_time(self) -> float:
        finished, step = self._finished_time, self.step
        return finished + (step.blocked_time() if step else 0)

    def call_soon(self, callback: Callable[..., object], *args: Any, context: Any = None) -> asyncio.Handle:  # type: ignore[override]
        # Each step of a task is scheduled here, with the task's context.
        if visit := context and context.get(_current_visit):
            return super().call_soon(self._run_step, visit, callback, args, context=context)
        return super().call_soon(callback, *args, context=context)

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        task = super().create_task(coro, **options)
        if visit := task.get_context().get(_current_visit):
            visit.branches.note_start(task)
        return task

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:  # type: ignore[override]
        if executor is not None or not (visit := _current_visit.get(None)):
            return super().run_in_executor(executor, func, *args)
        call = self._default_executor.submit(func, *args)  # type: ignore[attr-defined]
        visit.executor_calls.add(call)
        call.add_done_callback(visit.executor_calls.discard)
        return asyncio.wrap_future(call, loop=self)

    @contextmanager
    def lent(self) -> Iterator[None]:
        step = self.step
        self._end_step()
        try:
            with super().lent():
                yield
        finally:
            if step:
                self._begin_step(step.visit)

    def _run_step(self, visit: Visit, callback: Callable[..., object], args: tuple[Any, ...]) -> None:
        self._begin_step(visit)
        try:
            callback(*args)
            if isinstance(task := getattr(callback, "__self__", None), asyncio.Task):
                visit.branches.note_step(task)
        finally:
            self._end_step()

    def _begin_step(self, visit: Visit) -> None:
        self.step = Step(visit, time.monotonic(), threading.get_ident())
        if report := visit.on_step:
            report(True)

    def _end_step(self) -> None:
        step, self.step = self.step, None
        if step:
            length = step.blocked_time()
            step.visit.finished_time += length
            self._finished_time += length
            if report := step.visit.on_step:
                report(False)


class Visits:
    """Starts the loop, and knows which threads wait for it."""

    def __init__(self) -> None:
        self._loop: SharedLoop | None = None
        #: The parent's loop and tasks stay referenced, because their finalizers would change its epoll set.
        self._inherited: list[object] = []
        self._lock = threading.Lock()
        self.by_thread: dict[threading.Thread, Visit] = {}
        _fork.reset_in_child(self)

    def _after_fork(self) -> None:
        self._inherited.append((self._loop, self.by_thread))
        self._loop, self._lock, self.by_thread = None, threading.Lock(), {}

    def run[T](self, coroutine: Coroutine[Any, Any, T], patience: float = math.inf) -> T:
        """Like `asyncio.run`, in the shared loop. Raises `LoopBlocked` if others block it for `patience` seconds."""
        ended = threading.Event()
        tasks: list[asyncio.Task[T]] = []

        def start() -> None:
            tasks.append(visit.loop.create_task(coroutine))
            tasks[0].add_done_callback(lambda _: ended.set())

        with self.visiting() as visit:
            visit.loop.call_soon_threadsafe(start)
            while not ended.wait(None if patience == math.inf else CLEANUP):
                if (step := visit.loop.step) and step.visit is not visit and step.blocked_time() > patience:
                    raise LoopBlocked
            return tasks.pop().result()

    @contextmanager
    def visiting(self) -> Iterator[Visit]:
        """Wraps a wait for a coroutine that gets a copy of this context. It also waits for its `to_thread` calls."""
        visit, thread = Visit(self._started_loop()), threading.current_thread()
        outer, self.by_thread[thread] = self.by_thread.get(thread), visit
        previous = _current_visit.set(visit)
        try:
            yield visit
        except BaseException as error:
            visit.cancel(CLEANUP)
            # A signal can interrupt the main thread while the coroutine runs, and must not be held up.
            if isinstance(error, Exception) or visit.branches.has_main_task_ended():
                concurrent.futures.wait(visit.executor_calls.copy())
            raise
        else:
            if (job := _current_job.get(None)) and job.cancellation.is_set():
                visit.cancel(CLEANUP)
            concurrent.futures.wait(visit.executor_calls.copy())
        finally:
            _current_visit.reset(previous)
            visit.on_step = None
            if outer:
                self.by_thread[thread] = outer
            else:
                self.by_thread.pop(thread, None)

    def _started_loop(self) -> SharedLoop:
        with self._lock:
            if self._loop is None:
                loop = SharedLoop()
                loop.start()
                self._loop = loop
                atexit.register(self._close)
            return self._loop

    def _close(self) -> None:
        loop, self._loop = self._loop, None
        if loop:
            with suppress(TimeoutError):
                asyncio.run_coroutine_threadsafe(_cancel_all(), loop).result(CLEANUP)
            loop.end(CLEANUP)
            if not loop.is_running():
                loop.close()


async def _cancel_all() -> None:
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    await asyncio.get_running_loop().shutdown_asyncgens()


visits = Visits()
