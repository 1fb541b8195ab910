"""What clients know of partitioned tasks. They get only the name of a queue, also for a successor or from an outbox."""

from .._connection._protocol import Call
from ..errors import Refused

#: The queues of the partitioned tasks that this process has declared.
tasks: set[str] = set()


def task_of(queue: str) -> str | None:
    """Return the task if `queue` is one of its partitions."""
    if tasks and isinstance(queue, str):
        while queue := queue.rpartition("/")[0]:
            if queue in tasks:
                return queue
    return None


def pattern_of(queue: str | bytes) -> str | None:
    """The prefix that names the partitions of a queue, unless that is a prefix itself."""
    return f"{queue}/*" if isinstance(queue, str) and not queue.endswith("*") else None


def if_permitted[T](call: Call[T], otherwise: T) -> Call[T]:
    """A user without rights to a queue's partitions can still work with the queue itself."""
    try:
        return (yield from call)
    except Refused as error:
        if error.code != "NOPERM":
            raise
        return otherwise
