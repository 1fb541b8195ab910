"""A job as a worker sees it."""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import unquote

from . import _markers
from .cancellation import Cancellation

#: The server's limit for WORKING's PROGRESS.
_LONGEST_PROGRESS = 1024


@dataclass(frozen=True)
class End:
    """How a job ended, if it has."""

    id: str
    #: `done`, `open` while it is not over, or `unknown` if no node remembers it.
    state: str
    #: Why it is over: `acknowledged`, `expired`, `cancelled`, `dead` and others.
    reason: str = ""
    #: What its worker said came out.
    result: bytes | None = None


@dataclass(frozen=True)
class Job:
    """A job that was fetched."""

    id: str
    queue: str
    body: bytes
    #: How often a worker gave it back.
    nacks: int = 0
    #: How often it was delivered again for other reasons, such as a worker that died.
    additional_deliveries: int = 0
    #: What the producer said beside the body.
    attributes: Mapping[str, str] = field(default_factory=dict)
    #: Grows with each delivery of the job, or in its group.
    token: int = 0

    @property
    def attempt(self) -> int:
        """1 plus `failures`. A snooze, a deploy or a failover uses up no attempt."""
        for job in self._jobs:
            job.__dict__["_was_attempt_read"] = True
        return self.failures + 1

    @property
    def _was_attempt_read(self) -> bool:
        return "_was_attempt_read" in self.__dict__

    @property
    def failures(self) -> int:
        """How many earlier attempts have failed or lost their lease."""
        # Not a field, so that a job still equals one that a program has made from the same values.
        count: int = self.__dict__.get("_failures", self._turn - 1)
        return count

    def _with_failures(self, count: int) -> Job:
        self.__dict__["_failures"] = count
        return self

    @property
    def _cost(self) -> int:
        """The server gives it only for the jobs of a chunk."""
        cost: int = self.__dict__.get("_known_cost", 1)
        return cost

    def _with_cost(self, cost: int | None) -> Job:
        if cost is not None:
            self.__dict__["_known_cost"] = cost
        return self

    @property
    def _task_format(self) -> int:
        """The version in its marker, or 0 if it has none. Only workers ask for it."""
        version: int = self.__dict__.get("_marker", 0)
        return version

    def _with_task_format(self, version: int) -> Job:
        self.__dict__["_marker"] = version
        return self

    @property
    def _batch_failure(self) -> str | None:
        """Why the worker must give up a callback without running it. The server says so only under FAILUREHOOK."""
        return self.__dict__.get("_failure_of_batch")

    def _with_batch_failure(self, text: bytes | None) -> Job:
        if text is not None:
            self.__dict__["_failure_of_batch"] = text.decode(errors="replace")
        return self

    @property
    def partition(self) -> str | None:
        """In a partitioned task, the key that the job was enqueued with, as text. Otherwise `None`."""
        return None if self._task_queue == self.queue else unquote(self.queue[len(self._task_queue) + 1 :])

    @property
    def _task_queue(self) -> str:
        """The queue under which its task or handler is registered. It differs from `queue` only in a partition."""
        queue: str = self.__dict__.get("_partition_of", self.queue)
        return queue

    def _of_task(self, queue: str) -> Job:
        if queue != self.queue:
            self.__dict__["_partition_of"] = queue
        return self

    @property
    def _jobs(self) -> list[Job]:
        """The jobs of the chunk that it stands for, or else itself."""
        return call.included if (call := self.__dict__.get("_call")) else [self]

    @property
    def _turn(self) -> int:
        """1, plus every requeue, whether or not a worker had the job. Outside groups this is also the token."""
        return 1 + self.nacks + self.additional_deliveries

    @property
    def cancellation(self) -> Cancellation:
        """Set by a worker when the handler should stop."""
        # Not a field, so that comparisons and `dataclasses.asdict` see only what the server sent.
        signal: Cancellation = self.__dict__.get("_cancellation") or self.__dict__.setdefault("_cancellation", Cancellation())
        return signal

    def progress(self, text: str | None) -> None:
        """Report progress for `show` and the dashboard, without waiting.

        The job's worker sends the latest text within about a second, cut to 1,024 bytes. Without a worker, use `Disque.working`.
        """
        if text is None:
            return
        data = str(text).encode(errors="backslashreplace")[:_LONGEST_PROGRESS]
        for job in (self, *self._jobs):
            job.__dict__["_progress"] = data.decode(errors="ignore")
            job.__dict__["_reported_at"] = time.monotonic()

    @property
    def _progress_at(self) -> float:
        """When `progress` was last called, on the monotonic clock."""
        return float(self.__dict__.get("_reported_at", 0))

    @property
    def last_progress(self) -> str | None:
        """What `progress` was last given in this process."""
        return self.__dict__.get("_progress")

    @property
    def text(self) -> str:
        """The body as text."""
        return self.body.decode()

    def json(self) -> Any:
        """The body as JSON."""
        return _markers.loads_plain(self.body)
