"""The result of a task whose job has ended without a worker, and whose outcome no longer says which task it was."""

import functools
from typing import Any

from django.tasks import DEFAULT_TASK_QUEUE_NAME, Task, TaskResult, TaskResultStatus


def unknown_task() -> None:
    raise LookupError("no node remembers which task this was")


class _AnyFunction:
    """Equal to every function, since `Task.get_result` refuses a result whose function is another."""

    def __init__(self) -> None:
        functools.update_wrapper(self, unknown_task)

    def __call__(self, *args: object, **kwargs: object) -> None:
        unknown_task()

    def __eq__(self, other: object) -> bool:
        return callable(other)

    def __hash__(self) -> int:
        return 0


def result(backend: Any, id: str) -> TaskResult:
    task = Task(
        func=unknown_task,
        priority=0,
        backend=backend.alias,
        queue_name=min(backend.queues, default=DEFAULT_TASK_QUEUE_NAME),
        run_after=None,
    )
    object.__setattr__(task, "func", _AnyFunction())  # Django validates only plain functions.
    times = dict.fromkeys(["enqueued_at", "started_at", "last_attempted_at", "finished_at"])
    empty: dict[str, Any] = {"args": [], "kwargs": {}, "errors": [], "worker_ids": []}
    return TaskResult(task=task, id=id, status=TaskResultStatus.READY, backend=backend.alias, **times, **empty)
