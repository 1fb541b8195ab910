"""Runs the plain functions of an asyncio worker in threads, and shows where a thread hangs.

The event loop's default executor would not do: it has few threads, which the application and name resolution need
too, and the program cannot exit while one of them runs.
"""

import asyncio
import contextvars
import os
import queue
import sys
import threading
import traceback
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property, partial
from typing import Any

from .._connection import _fork
from . import _traces
from ._shared_loop import visits

#: Called in the thread, before the function. A worker learns from it where its job's code runs.
on_thread: contextvars.ContextVar[Callable[[], None]] = contextvars.ContextVar("on_thread")


class DaemonThreads:
    """Runs blocking calls for an event loop. Every call starts at once, in an idle thread or in a new one."""

    def __init__(self) -> None:
        _fork.reset_in_child(self)

    def _after_fork(self) -> None:
        vars(self).clear()

    # These are made on first use, since gevent may replace their classes after this module is imported.
    @cached_property
    def _calls(self) -> queue.SimpleQueue[Callable[[], None]]:
        return queue.SimpleQueue()

    @cached_property
    def _idle(self) -> threading.Semaphore:
        return threading.Semaphore(0)

    async def run[T](self, function: Callable[[], T]) -> T:
        """A thread cannot be cancelled, so the first cancellation takes effect only when the function has ended."""
        loop, context = asyncio.get_running_loop(), contextvars.copy_context()
        ended: asyncio.Future[tuple[Any, BaseException | None]] = loop.create_future()

        def call(deliver: Callable[[Any], None]) -> None:
            try:
                if on_thread in context:
                    context[on_thread]()
                outcome: tuple[Any, BaseException | None] = context.run(function), None
            except BaseException as error:
                outcome = None, error
            self._idle.release()
            with suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(deliver, outcome)
            del deliver, outcome  # The traceback of an error refers to this frame.

        calls = self._calls
        if not self._idle.acquire(blocking=False):
            threading.Thread(target=_work, args=[calls], name="disque-task", daemon=True).start()
        calls.put(partial(call, ended.set_result))
        try:
            result, error = await asyncio.shield(ended)
        except asyncio.CancelledError:
            await asyncio.shield(ended)
            raise
        if error:
            try:
                raise error
            finally:
                del error, ended  # The traceback refers to this frame, so they would form a cycle.
        returned: T = result
        return returned


def _work(calls: queue.SimpleQueue[Callable[[], None]]) -> None:
    while True:
        calls.get()()


threads = DaemonThreads()


def stack_of(thread: threading.Thread) -> str:
    """The frames of the thread, or of the coroutine that it waits for, without the worker's own.

    They are short enough for a job's error.
    """
    frames: list[traceback.FrameSummary] = []
    if visit := visits.by_thread.get(thread):
        frames = visit.frames()
    elif frame := sys._current_frames().get(thread.ident or 0):
        frames = traceback.extract_stack(frame)
    package = os.path.dirname(os.path.dirname(__file__))
    own = [each for each in frames if not each.filename.startswith((package, threading.__file__))]
    return _traces.fit(traceback.format_list(own), 2000)
