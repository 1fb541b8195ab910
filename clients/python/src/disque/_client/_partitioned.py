"""What clients know of partitioned tasks. They get only the name of a queue, also for a successor or from an outbox."""

from __future__ import annotations

#: The queues of the partitioned tasks that this process has declared.
tasks: set[str] = set()


def task_of(queue: str) -> str | None:
    """Return the task if `queue` is one of its partitions."""
    if tasks and isinstance(queue, str):
        while queue := queue.rpartition("/")[0]:
            if queue in tasks:
                return queue
    return None
