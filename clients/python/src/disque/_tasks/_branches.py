"""Tells the asyncio tasks that do a job's work from those that it has started for a shared client.

Only the way in which the job waits for a task shows the difference. A client never waits for its background tasks,
or watches them through `shield`, a `wait` for that one task, or a `wait` for the first of several.
"""

import asyncio
from collections.abc import Callable
from typing import Any

type Task = asyncio.Task[Any]


class Branches:
    """A job's main task, and the tasks that the job has started and that a branch has waited for.

    Only the loop's thread may change it.
    """

    def __init__(self, was_started_by_job: Callable[[Task], bool]) -> None:
        self._was_started_by_job = was_started_by_job
        self._unfinished: set[Task] = set()
        self._has_begun = False
        self._has_main_task_ended = False
        #: The tasks that the current step has started.
        self._new: list[Task] = []

    def have_ended(self) -> bool:
        return self._has_main_task_ended and not self._unfinished

    def has_main_task_ended(self) -> bool:
        return self._has_main_task_ended

    def note_start(self, task: Task) -> None:
        if not self._has_begun:
            self._has_begun = True
            self._add(task)
            task.add_done_callback(self._note_end)
        elif asyncio.current_task(task.get_loop()):
            self._new.append(task)

    def note_step(self, task: Task) -> None:
        """Call this after each step of a task that the job has started."""
        new, self._new = self._new, []
        if task not in self._unfinished:
            return
        self._add(_awaited_by(task))
        if new and _waits_for_group(task):
            for each in new:
                graph = asyncio.capture_call_graph(each, limit=0)
                if graph and any(waiter.future is task for waiter in graph.awaited_by):
                    self._add(each)

    async def cancel(self) -> None:
        """Ends when they have ended."""
        if tasks := self._unfinished.copy():
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    def _note_end(self, _: Task) -> None:
        self._has_main_task_ended = True

    def _add(self, awaited: object) -> None:
        """Add a task with what it awaits, or the children of a `gather`."""
        pending = [awaited]
        for each in pending:
            if not isinstance(each, asyncio.Task):
                pending.extend(getattr(each, "_children", ()))
            elif not each.done() and each not in self._unfinished and self._was_started_by_job(each):
                self._unfinished.add(each)
                each.add_done_callback(self._unfinished.discard)
                pending.append(_awaited_by(each))


def _awaited_by(task: Task) -> object:
    # The public call graph does not tell `gather` from `shield`.
    return task._fut_waiter  # type: ignore[attr-defined]


def _waits_for_group(task: Task) -> bool:
    """Whether it is in `as_completed`, at the end of a `TaskGroup`, or in a `wait` for the end of several tasks."""
    graph = asyncio.capture_call_graph(task)
    for entry in graph.call_stack if graph else ():
        frame = entry.frame
        if frame.f_code is asyncio.wait.__code__:
            return frame.f_locals["return_when"] != asyncio.FIRST_COMPLETED and len(frame.f_locals["fs"]) > 1
        if frame.f_code.co_qualname.startswith(("_AsCompletedIterator.", "TaskGroup.")):
            return True
    return False
