"""The handle of an enqueued task: its status, its result and its error."""

from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass
from typing import Any, cast

from . import _markers
from ._client import _status
from ._client._members import Listing, MemberState, Row
from ._client._options import Duration, seconds
from ._client._status import BatchCounts, BatchProgress, Snapshot, State, WaitReason
from ._connection._lending import lending_loop
from ._tasks import _cancelling, _capture
from ._tasks._producer import Producer, deadline
from .errors import JobFailed, NoResult, ResultExpired

__all__ = ["BatchCounts", "BatchMember", "BatchProgress", "TaskHandle", "TaskStatus", "WaitReason"]


@dataclass(frozen=True)
class TaskStatus:
    #: `unknown` means that no node remembers the job: its `keep` has passed, or the ID is wrong.
    state: State
    #: The text that the running attempt last gave to `job.progress`.
    progress: str | None = None
    #: The number of attempts so far, without snoozes and failovers.
    #: It is 0 once the job has ended, unless it has failed.
    attempt: int = 0
    #: Why the last attempt failed: `Type: message`, followed by the stack trace.
    error: str | None = None
    #: The progress of a callback's members. The final counts stay with its outcome or its dead letter.
    batch: BatchProgress | None = None
    #: What holds a waiting job back. Only a server knows it, so it is `None` in a capture.
    why: WaitReason | None = None

    @property
    def is_finished(self) -> bool:
        return self.state not in ("prepared", "waiting", "delayed", "running", "retrying")


@dataclass(frozen=True)
class BatchMember:
    #: The ID of the handle that the callback was enqueued with.
    id: str
    state: MemberState
    #: The latest job that stands for it: itself, a redrive or a successor. Its result is plain JSON.
    handle: TaskHandle[Any]


class TaskHandle[R]:
    """One job of a task. Any process can get it from `Task.handle(id)`. After a redrive, it stands for the new job."""

    #: The task's `enqueue_timeout`, which also bounds the calls of its handles.
    _timeout: Duration | None = None
    #: The task that the job must belong to, if the application has supplied its ID.
    _task: str | None = None

    def __init__(
        self,
        producer: Producer,
        id: str,
        *,
        is_kept: bool,
        queue: str = "",
        load: Callable[[Any], Any] | None = None,
        timeout: Duration | None = None,
    ) -> None:
        self.id = id
        self.queue = queue
        self._producer = producer
        self._is_kept = is_kept
        self._load = load
        self._timeout = timeout
        self._capture = _capture.active

    def __repr__(self) -> str:
        return f"TaskHandle({self.id!r})"

    @lending_loop()
    def result(self, timeout: Duration = 30.0) -> R:
        """Wait up to `timeout` seconds for the job to end, and return what its function has returned.

        Raises `TimeoutError` if the job has not ended, `JobFailed` if it was dead-lettered or cancelled or has expired,
        `ResultExpired` if it ended too long ago, and `NoResult` if its result was not stored.
        """
        if self._capture:
            return self._result(self._capture._look(self.id))
        client = self._producer.blocking()
        waiting = _status.wait(client._core, self.id, seconds(timeout), kept=self._is_kept, task=self._task)
        with deadline(self._timeout, seconds(timeout)):
            return self._result(client._run(waiting))

    async def aresult(self, timeout: Duration = 30.0) -> R:
        """Like `result`, for a coroutine."""
        if self._capture:
            return self.result()
        client = self._producer.asyncio()
        waiting = _status.wait(client._core, self.id, seconds(timeout), kept=self._is_kept, task=self._task)
        with deadline(self._timeout, seconds(timeout)):
            return self._result(await client._run(waiting))

    def status(self) -> TaskStatus:
        """Return where the job stands now, without waiting for it.

        Raises `Unreachable` or `ReplyLost` if no node answers within the task's `enqueue_timeout`.
        """
        if self._capture:
            return _public(self._capture._look(self.id))
        client = self._producer.blocking()
        with deadline(self._timeout):
            return _public(client._run(_status.look(client._core, self.id, task=self._task, with_body=False)))

    async def astatus(self) -> TaskStatus:
        """Like `status`, for a coroutine."""
        if self._capture:
            return self.status()
        client = self._producer.asyncio()
        with deadline(self._timeout):
            return _public(await client._run(_status.look(client._core, self.id, task=self._task, with_body=False)))

    def members(self, *, state: MemberState | None = None) -> Iterator[BatchMember]:
        """Iterate over the members of a callback in order, or over those in one state. It fetches them in pages.

        This lists one level, and the `handle` of a member lists the next. Iterating raises `ResultExpired` if no node
        remembers the callback, and what `status` does.
        """
        listing = Listing(self.id, state, self._task)

        def pages() -> Iterator[BatchMember]:
            while listing.has_more:
                client = self._producer.blocking()
                with deadline(self._timeout):
                    page = client._run(listing.next_page(client._core))
                yield from self._members(page)

        return iter(self._members(self._capture._members(self.id, state))) if self._capture else pages()

    async def amembers(self, *, state: MemberState | None = None) -> AsyncIterator[BatchMember]:
        """Like `members`, for `async for`."""
        listing = Listing(self.id, state, self._task)
        for member in self.members(state=state) if self._capture else ():
            yield member
        while listing.has_more and not self._capture:
            client = self._producer.asyncio()
            with deadline(self._timeout):
                page = await client._run(listing.next_page(client._core))
            for member in self._members(page):
                yield member

    def cancel(self, *, discard: bool = False, batch: bool = False) -> bool:
        """End the job, and return whether it is now cancelled. Running code learns of it from `job.cancellation`.

        Returns false if the job had already succeeded, failed or expired, if it was replaced, or if no node remembers
        it. A failed job stays a dead letter, which a redrive would run. With `discard`, that is deleted, and the result
        is true. With `batch`, all open descendants of a callback are cancelled too.

        Raises `Unreachable` or `ReplyLost` if no node answers within the task's `enqueue_timeout`.
        """
        if self._capture:
            return self._capture._cancel(self.id, discard=discard, batch=batch)
        client = self._producer.blocking()
        cancelling = _cancelling.cancel(client._core, self.id, discard=discard, batch=batch, is_kept=self._is_kept)
        with deadline(self._timeout):
            return client._run(cancelling)

    async def acancel(self, *, discard: bool = False, batch: bool = False) -> bool:
        """Like `cancel`, for a coroutine."""
        if self._capture:
            return self.cancel(discard=discard, batch=batch)
        client = self._producer.asyncio()
        cancelling = _cancelling.cancel(client._core, self.id, discard=discard, batch=batch, is_kept=self._is_kept)
        with deadline(self._timeout):
            return await client._run(cancelling)

    def _members(self, page: list[Row] | None) -> list[BatchMember]:
        def handle_of(row: Row) -> TaskHandle[Any]:
            handle = TaskHandle[Any](
                self._producer, row.latest_id, is_kept=True, queue=row.queue, timeout=self._timeout
            )
            handle._capture = self._capture
            return handle

        if page is None:
            raise self._forgotten()
        return [BatchMember(row.id, row.state, handle_of(row)) for row in page]

    def _forgotten(self) -> ResultExpired:
        return ResultExpired(
            f"no node remembers job {self.id}: the time for which its result is kept has passed, "
            "or the nodes evicted it because they were short of memory (see maxmemory)"
        )

    def _result(self, job: Snapshot) -> R:
        if not _public(job).is_finished:
            raise TimeoutError(f"job {self.id} has not ended yet; it may still run, so wait longer or cancel it")
        if job.state == "unknown":
            raise self._forgotten()
        if job.state != "succeeded":
            raise JobFailed(self.id, job.reason or "dead", job.error)
        if job.reason == "distributed":  # The queues of a topic have their own copies, each with its own result.
            return cast(R, None)
        if job.result is None:
            raise NoResult(
                f"job {self.id} is done, but its result was not stored: the nodes evicted it because they were "
                "short of memory (see maxmemory), or the worker's log says why"
            )
        if job.result.startswith(_markers.NO_RESULT):
            why = job.result.removeprefix(_markers.NO_RESULT).decode(errors="replace")
            raise NoResult(f"job {self.id} is done, but its result was not stored: {why}")
        return cast(R, self._load(_markers.loads(job.result)) if self._load else _markers.loads_plain(job.result))


def _public(job: Snapshot) -> TaskStatus:
    return TaskStatus(job.state, job.progress, job.attempt, job.error, job.batch, job.why)
