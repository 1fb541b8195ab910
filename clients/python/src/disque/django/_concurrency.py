"""Turns the `concurrency` of tasks into limits for queues, since GETJOB can choose a queue, but not a task."""

import sys
from collections.abc import Collection, Iterator

from django.tasks import Task


def concurrency_of(task: Task) -> int | None:
    return getattr(task.func, "_disque_concurrency", None)


def by_queue(alias: str, queues: Collection[str]) -> dict[str, int]:
    """Raise `ValueError` if a limit would also hold up a task that has not asked for it."""
    tasks = [task for task in _imported_tasks() if task.backend == alias and task.queue_name in queues]
    limited = {task.queue_name: (task, limit) for task in tasks if (limit := concurrency_of(task))}
    for other in tasks:
        task, limit = limited.get(other.queue_name, (other, None))
        if concurrency_of(other) != limit:
            raise ValueError(
                f"{task.module_path} has concurrency={limit}, and so cannot share the queue {task.queue_name!r} with "
                f"{other.module_path}: give it its own with @task(queue_name=...), and add that to QUEUES"
            )
    return {queue: limit for queue, (_, limit) in limited.items()}


def _imported_tasks() -> Iterator[Task]:
    for module in list(sys.modules.values()):
        # `isinstance` and `vars` would evaluate lazy objects.
        if type(module) is type(sys):
            yield from (value for value in list(vars(module).values()) if issubclass(type(value), Task))
