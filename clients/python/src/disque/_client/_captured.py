"""Diverts a client's `enqueue` and `cancel` to the active capture, for the jobs that the capture has.

It also keeps plain jobs from reaching a server meanwhile.
"""

from collections.abc import Sequence
from typing import Protocol


class Recorder(Protocol):
    """What a client needs of `disque.testing.Capture`, which is in a higher layer."""

    def _apply(self, command: str, id: str) -> bool | None:
        """Return whether the command counts the job, or `None` if the job is not captured."""


active: Recorder | None = None


def refuse_plain_job(queue: str) -> None:
    if active:
        advice = "use a task, mock this call, or test with the fixture disque_server instead"
        raise RuntimeError(f"capture records only tasks, so it refuses a plain job for {queue}: {advice}")


def divert(command: str, ids: Sequence[str]) -> tuple[int, Sequence[str]]:
    """Return how many captured jobs the command counts, and the IDs that are left for the server."""
    if not (recorder := active):
        return 0, ids
    changes = [(id, recorder._apply(command, id)) for id in ids]
    return sum(bool(change) for _, change in changes), [id for id, change in changes if change is None]
