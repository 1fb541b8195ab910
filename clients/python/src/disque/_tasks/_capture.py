"""Keeps enqueued tasks in memory, for tests without a server. `disque.testing` exports it."""

from __future__ import annotations

import asyncio
import contextvars
import traceback
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any, Protocol

from .. import _results
from .._client._status import Snapshot
from .._defaults import Fallback
from .._results import Then
from .._work import _current_job
from ..jobs import Job
from . import _batches, _handlers


class UntilCommit(float):
    """The option `prepared` of a job that the package itself commits."""


class Runnable(Protocol):
    """A typed task or a Django task."""

    @property
    def function(self) -> Callable[..., Any]: ...

    def _named_arguments(self, job: Job) -> dict[str, Any]: ...

    def _run(self, job: Job) -> object: ...


@dataclass
class EnqueuedTask:
    id: str
    queue: str
    #: By name, as a worker would decode them.
    arguments: Mapping[str, Any]
    #: The job's options, such as `delay`.
    options: Mapping[str, Any]
    _task: Runnable = field(repr=False)
    _job: Job = field(repr=False)
    _snapshot: Snapshot = field(repr=False)


class Capture:
    def __init__(self, *, eager: bool) -> None:
        #: Every task that has been enqueued, oldest first, whether or not it has run.
        self.enqueued: list[EnqueuedTask] = []
        self._eager = eager
        #: The records of Django's failed tasks, by ID.
        self._records: dict[str, bytes] = {}

    def calls(self, task: Any) -> list[Mapping[str, Any]]:
        """The arguments of each job of this task."""
        function = getattr(task, "function", None) or task.func
        return [each.arguments for each in self.enqueued if each._task.function is function]

    def run(self) -> None:
        """Run the waiting tasks in order, and those that they enqueue. Delays are ignored, and errors are raised."""
        for entry in self._waiting():
            with self._running(entry):
                self._succeed(entry, _resolve(entry._task._run(entry._job)))

    async def arun(self) -> None:
        """Like `run`, with coroutines in the current event loop."""
        for entry in self._waiting():
            with self._running(entry):
                self._succeed(entry, await _handlers.resolve(await asyncio.to_thread(entry._task._run, entry._job)))

    def _add(self, task: Runnable, queue: str, body: str | bytes, options: Mapping[str, Any]) -> str:
        id = f"D-00000000-{len(self.enqueued):024}-0001"
        job = Job(
            id, queue, body.encode() if isinstance(body, str) else body, attributes=options.get("attributes") or {}
        )
        given = {name: value for name, value in options.items() if not isinstance(value, Fallback | None)}
        # An application commits its own prepared tasks through a client, which a capture does not see.
        waiting = Snapshot("prepared" if isinstance(options.get("prepared"), UntilCommit) else "waiting", body=job.body)
        self.enqueued.append(EnqueuedTask(id, queue, task._named_arguments(job), given, task, job, waiting))
        return id

    def _find(self, id: str) -> EnqueuedTask | None:
        return next((entry for entry in self.enqueued if entry.id == id), None)

    def _look(self, id: str) -> Snapshot:
        return entry._snapshot if (entry := self._find(id)) else Snapshot("unknown")

    def _cancel(self, id: str) -> None:
        if (entry := self._find(id)) and entry._snapshot.state in ("prepared", "waiting"):
            entry._snapshot = replace(entry._snapshot, state="cancelled", reason="cancelled")

    def _commit(self, id: str) -> None:
        if (entry := self._find(id)) and entry._snapshot.state == "prepared":
            entry._snapshot = replace(entry._snapshot, state="waiting")
            if self._eager:
                self.run()

    def _waiting(self) -> Iterator[EnqueuedTask]:
        # The list grows while tasks run.
        for entry in self.enqueued:
            if entry._snapshot.state == "waiting" and self._have_members_ended(entry):
                yield entry

    def _have_members_ended(self, entry: EnqueuedTask) -> bool:
        ids = [*(member.id for member in _batches.unwrap(entry._job.body)[0].members), *entry.options.get("after", ())]
        return not any(self._look(id).state in ("prepared", "waiting", "running") for id in ids)

    @contextmanager
    def _running(self, entry: EnqueuedTask) -> Iterator[None]:
        entry._snapshot = replace(entry._snapshot, state="running", attempt=1)
        previous = _current_job.set(entry._job)
        try:
            batch = _batches.unwrap(entry._job.body)[0]
            if failure := _batches.failure(batch, {id: self._look(id).reason for _, id in batch.members}):
                raise failure
            yield
        except BaseException as error:
            text = f"{type(error).__name__}: {error}\n{traceback.format_exc()}"
            entry._snapshot = replace(entry._snapshot, state="failed", reason="dead", error=text)
            raise
        finally:
            _current_job.reset(previous)

    def _succeed(self, entry: EnqueuedTask, returned: object) -> None:
        result = _results.encode(returned.result if isinstance(returned, Then) else returned)
        entry._snapshot = Snapshot("succeeded", "acknowledged", result)
        if isinstance(returned, Then) and returned._task:
            self._add(returned._task, returned.queue, returned.body, returned.options)


#: It is global, since test clients run the application in other threads.
active: Capture | None = None


@contextmanager
def capture(*, eager: bool = False) -> Iterator[Capture]:
    """Within the block, tasks are kept in memory instead of being sent to a server. `eager`: each runs at once."""
    global active
    previous, active = active, Capture(eager=eager)
    try:
        yield active
    finally:
        active = previous


def _resolve(returned: object) -> object:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return _handlers.resolve_blocking(returned)
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(contextvars.copy_context().run, _handlers.resolve_blocking, returned).result()
