"""The names of partitions. A partition is the queue `TASK/KEY`, whose limits apply to one customer."""

import re
from collections.abc import Iterable
from urllib.parse import quote
from uuid import UUID

#: The most bytes of an encoded key.
LONGEST_KEY = 128
#: Matches the names that the server refuses in a pattern, because they look like the wildcards of other brokers.
_WILDCARD = re.compile(r"^\*|\*([.:/]|\Z)|(^|[.:/])[#>]([.:/]|\Z)")


def queue_of(task: str, key: object) -> str:
    """The key is percent-encoded. Otherwise `a.dead` would name the dead letters of `a`, and `*` all partitions."""
    if isinstance(key, UUID):
        key = str(key)
    if isinstance(key, bool) or not isinstance(key, (str, int)):
        advice = (
            ". A job in a task's own queue has no partition: take the key from its arguments" if key is None else ""
        )
        raise TypeError(f"a partition must be text or an integer, or a UUID, not {type(key).__name__}{advice}")
    data = key.encode() if isinstance(key, str) else b"%d" % key
    encoded = quote(data, safe="").replace(".", "%2E").replace("~", "%7E")
    if not 0 < len(encoded) <= LONGEST_KEY:
        raise ValueError(f"a partition must have 1 to {LONGEST_KEY} bytes once percent-encoded, not {len(encoded)}")
    return f"{task}/{encoded}"


def task_of(queue: str, partitioned: Iterable[str]) -> str:
    """Return the one of the `partitioned` tasks that has `queue` as a partition, or else `queue`."""
    for task in partitioned:
        if queue.startswith(f"{task}/"):
            return task
    return queue


def check_task(task: str, other_queues: Iterable[str]) -> None:
    """Raise if a task with this queue cannot be partitioned."""
    if _WILDCARD.search(task):
        raise ValueError(f"the queue of a partitioned task cannot contain a wildcard, as {task!r} does")
    for queue in other_queues:
        refuse_overlap(queue, [task])


def refuse_overlap(queue: str, partitioned: Iterable[str]) -> None:
    """The fetch of a partitioned task would take the jobs of any other queue that begins with `TASK/`."""
    if (task := task_of(queue, partitioned)) != queue:
        raise ValueError(f"the queue {queue!r} is a partition of the task {task}; give its function another queue")
