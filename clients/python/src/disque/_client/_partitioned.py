"""What clients know of partitioned tasks. They get only the name of a queue, also for a successor or from an outbox."""

import logging
import shlex
from collections.abc import Callable
from typing import Any

from .._connection._protocol import Call, to_text
from ..errors import DisqueError

log = logging.getLogger("disque")

#: The queues of the partitioned tasks that this process has declared.
tasks: set[str] = set()


def task_of(queue: str) -> str | None:
    """Return the task if `queue` is one of its partitions."""
    if tasks and isinstance(queue, str):
        while queue := queue.rpartition("/")[0]:
            if queue in tasks:
                return queue
    return None


def warn_of_lost_policy(command: Callable[..., Call[Any]], task: str) -> Call[None]:
    """Log the fields that are set for the task's own queue, and not for its partitions."""
    try:
        rows = yield from command(["QCONF", "GET", task], repeatable=True)
        # `purged-until` is no setting, and a copy of it would delete jobs.
        own = {
            name: value
            for name, value, origin in rows
            if to_text(origin) == f"set for {task}" and name != b"purged-until"
        }
        shared = (yield from command(["QCONF", "GET", f"{task}/*"], repeatable=True)) if own else []
    except DisqueError:  # A warning must not fail a call. The next process asks again.
        return
    lost = {
        to_text(name): to_text(own[name])
        for name, value, origin in shared
        if own.get(name, value) != value and to_text(origin) != f"set for {task}/*"
    }
    if lost:
        copy = shlex.join(["QCONF", "SET", f"{task}/*", *(word for pair in lost.items() for word in pair)])
        text = "task %s: its partitions lack these fields of its queue's policy: %s. To copy them, send: %s"
        log.warning(text, task, ", ".join(lost), copy)
