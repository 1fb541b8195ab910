"""Keeps enqueued tasks in memory, for tests without a server. `disque.testing` exports it."""

import asyncio
import contextvars
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, contextmanager
from dataclasses import dataclass, field
from types import NoneType
from typing import Any, Protocol

from .. import _results
from .._client import _captured, _rerun
from .._client._members import MemberState, Row
from .._client._options import FALLBACKS, seconds
from .._client._status import Snapshot
from .._connection._lending import lending_loop
from .._markers import TASK_FORMAT
from .._results import Then
from .._work import Snooze, _current_job, new_job_context
from ..cancellation import JobAborted
from ..errors import Refused
from ..jobs import Job
from . import _chunks, _handlers
from ._captured_batches import Batches, members_of, refuse_new_members
from ._failure_text import describe
from ._final_failure import FinalFailure
from ._task_options import MARKER

_UNFINISHED = ("prepared", "waiting", "running")
_NOT_REPLACED = "ERR The job with this key has started, and no other can follow it; nothing was replaced"


class UntilCommit(float):
    """The option `prepared` of a job that the package itself commits."""


class Hooked(Protocol):
    """A worker of either kind."""

    _is_async: bool
    _start_hooks: list[Callable[[], object]]
    _stop_hooks: list[Callable[[], object]]

    def _invoke(self, job: Job) -> Any:
        """Run a job within the `around` hooks, and return its `Outcome`. The asyncio worker's is a coroutine."""


class Runnable(Protocol):
    """A typed task or a Django task."""

    _worker: Hooked | None

    @property
    def function(self) -> Callable[..., Any]: ...

    def _named_arguments(self, job: Job) -> dict[str, Any]: ...

    def _run(self, job: Job) -> object: ...

    def _final_failure(self, job: Job, error: BaseException) -> FinalFailure | None: ...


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
    #: The key that it has taken, which differs from its option for a further job of `rerun`.
    _key: bytes | None = field(default=None, repr=False)
    #: When its `window` ends, in Unix seconds.
    _reserved_until: float = field(default=0.0, repr=False)
    _successor: EnqueuedTask | None = field(default=None, repr=False)

    @property
    def _is_unfinished(self) -> bool:
        return self._snapshot.state in _UNFINISHED

    @property
    def _holds_key(self) -> bool:
        return self._is_unfinished or time.time() < self._reserved_until


@dataclass
class _Run:
    """One call of a task's function, with one job or with a chunk."""

    entries: list[EnqueuedTask] = field(default_factory=list)
    left_out: list[tuple[EnqueuedTask, _chunks.Ending]] = field(default_factory=list)
    #: What the hooks get. `None` if every job is left out.
    job: Job | None = None
    returned: object = None
    error: BaseException | None = None

    @contextmanager
    def recording(self) -> Iterator[None]:
        assert self.job
        previous = _current_job.set(self.job)
        try:
            yield
        except BaseException as error:
            self.error = error
        finally:
            _current_job.reset(previous)

    def endings(self) -> list[_chunks.Ending]:
        if self.job and self.job is not self.entries[0]._job:
            return _chunks.call_of(self.job).endings(self.returned, self.error)
        return [_chunks.Ending(self.returned, self.error) for _ in self.entries]


class Capture:
    def __init__(self, *, eager: bool, hooks: bool = False) -> None:
        #: Every task that has been enqueued, oldest first, whether or not it has run.
        self.enqueued: list[EnqueuedTask] = []
        #: Whether `run` calls the `on_start`, `around` and `on_stop` hooks of the tasks' workers.
        self.hooks = hooks
        self._eager = eager
        #: The workers whose start hooks have been called, and whether one of those hooks is running.
        self._started: list[Hooked] = []
        self._is_starting = False
        #: The records of Django's failed tasks, by ID.
        self._records: dict[str, bytes] = {}
        #: The tasks of Django's transactions, by ID. They are listed in `enqueued` only from their commit on.
        self._prepared: dict[str, EnqueuedTask] = {}

    def calls(self, task: Any) -> list[Mapping[str, Any]]:
        """The arguments of each job of this task."""
        function = getattr(task, "function", None) or task.func
        return [each.arguments for each in self.enqueued if each._task.function is function]

    def run(self) -> None:
        """Run the waiting tasks in order, and those that they enqueue. Delays are ignored, and errors are raised.

        With `hooks`, each call is like a worker that starts, runs these tasks, and stops.
        """
        with ExitStack() as stops:
            for entry in self._waiting():
                worker = entry._task._worker if self.hooks else None
                if worker and worker._is_async:
                    # Its hooks and jobs must share one event loop. If it has started, that loop gets to this job.
                    if worker not in self._started:
                        _resolve(self.arun())
                    continue
                if worker and worker not in self._started:
                    with self._starting(worker, stops):
                        for hook in worker._start_hooks:
                            _resolve(hook())
                    for hook in reversed(worker._stop_hooks):
                        stops.callback(lambda hook: _resolve(hook()), hook)
                self._run_job(entry, worker)

    async def arun(self) -> None:
        """Like `run`, with coroutines in the current event loop."""
        async with AsyncExitStack() as stops:
            for entry in self._waiting():
                worker = entry._task._worker if self.hooks else None
                if worker and worker not in self._started:
                    with self._starting(worker, stops):
                        for hook in worker._start_hooks:
                            await _handlers.resolve(hook())
                    for hook in reversed(worker._stop_hooks):
                        stops.push_async_callback(lambda hook: _handlers.resolve(hook()), hook)
                await self._arun_job(entry, worker)

    def _run_job(self, entry: EnqueuedTask, worker: Hooked | None) -> None:
        run = self._begin(entry)
        if job := run.job:
            with run.recording():
                if worker:
                    run.returned = _result_of(_outside_event_loop(lambda: new_job_context().run(worker._invoke, job)))
                else:
                    run.returned = _resolve(entry._task._run(job))
        failures = self._end(run)
        for each, error in failures:
            if failure := _final_failure(each, error):
                _outside_event_loop(failure.run_here)
        if failures:
            raise failures[0][1]

    async def _arun_job(self, entry: EnqueuedTask, worker: Hooked | None) -> None:
        run = self._begin(entry)
        if job := run.job:
            with run.recording():
                if worker:
                    call = worker._invoke(job) if worker._is_async else asyncio.to_thread(worker._invoke, job)
                    run.returned = _result_of(await new_job_context().run(asyncio.create_task, call))
                else:
                    run.returned = await _handlers.resolve(await asyncio.to_thread(entry._task._run, job))
        failures = self._end(run)
        for each, error in failures:
            if failure := _final_failure(each, error):
                await failure.run_in_task()
        if failures:
            raise failures[0][1]

    def _add(self, task: Runnable, queue: str, body: str | bytes, options: Mapping[str, Any]) -> str:
        id = f"D-00000000-{len(self.enqueued) + len(self._prepared):024}-0001"
        data = body.encode() if isinstance(body, str) else body
        job = Job(id, queue, data, attributes=options.get("attributes") or {})._with_cost(options.get("cost"))
        job._with_task_format(TASK_FORMAT)
        job._of_task(getattr(task, "_own_queue", queue))  # A Django task has no partitions.
        given = {name: value for name, value in options.items() if not isinstance(value, (*FALLBACKS, NoneType))}
        given = {name: value for name, value in given.items() if name not in MARKER}
        # An application's own prepared task counts as committed, since its tests may replace the commit with a mock.
        waiting = Snapshot("prepared" if isinstance(options.get("prepared"), UntilCommit) else "waiting", body=job.body)
        entry = EnqueuedTask(id, queue, task._named_arguments(job), given, task, job, waiting)
        if "key" in given and (holder := self._take_key(entry)):
            if given.get("replace"):
                raise Refused(_NOT_REPLACED)
            refuse_new_members(entry, holder)
            # A duplicate never runs, but it is listed so that a test can check the key and arguments of each call.
            entry.id, entry._snapshot = holder.id, Snapshot("cancelled")
        if entry._snapshot.state == "prepared":
            self._prepared[id] = entry
        else:
            self.enqueued.append(entry)
        return entry.id

    def _take_key(self, entry: EnqueuedTask) -> EnqueuedTask | None:
        """Give a new job its key as the server would, or return the job that keeps it from being added."""
        holders = {each._key: each for each in self.enqueued if each._key is not None and each.queue == entry.queue}
        key, reruns, replaces = _rerun.key_of(entry.options), entry.options.get("rerun"), entry.options.get("replace")
        if reruns and replaces:
            _replace_if_waiting(holders.get(_rerun.SECOND_KEY_PREFIX + key))
        elif reruns and key in holders and holders[key]._holds_key:
            key, replaces = _rerun.SECOND_KEY_PREFIX + key, True
        if (holder := holders.get(key)) and holder._holds_key:
            gives_way = replaces and (_replace_if_waiting(holder) or _can_follow(entry, holder))
            if not (gives_way or reruns):
                return holder
        if window := entry.options.get("window"):
            entry._reserved_until = time.time() + seconds(window)
        entry._key = key
        return None

    def _find(self, id: str) -> EnqueuedTask | None:
        return next((entry for entry in self.enqueued if entry.id == id), self._prepared.get(id))

    def _look(self, id: str) -> Snapshot:
        if not (entry := self._find(id)):
            return Snapshot("unknown")
        if not members_of(entry):
            return entry._snapshot
        state = "delayed" if entry._snapshot.state == "waiting" and self._is_held(entry) else entry._snapshot.state
        return entry._snapshot._replace(state=state, batch=self._batches().progress(entry))

    def _batches(self) -> Batches[EnqueuedTask]:
        return Batches([*self.enqueued, *self._prepared.values()])

    def _members(self, id: str, state: MemberState | None) -> list[Row] | None:
        if not (entry := self._find(id)):
            return None
        return [row for row in self._batches().rows(members_of(entry), entry) if state in (None, row.state)]

    def _cancel(self, id: str, *, discard: bool = False, batch: bool = False) -> bool:
        if not (entry := self._find(id)):
            return False
        has_cancelled = batch and self._cancel_all(members_of(entry))
        if discard and entry._snapshot.error:  # The error stands for the dead letter.
            entry._snapshot = entry._snapshot._replace(error=None)
            return True
        _cancel_if_unfinished(entry)
        return has_cancelled or (entry._snapshot.state == "cancelled" and entry._snapshot.reason != "replaced")

    def _cancel_all(self, members: Iterable[str]) -> bool:
        """Cancel these members and their descendants, and return whether any was open."""
        for job in (jobs := self._batches().open_jobs(members)):
            _cancel_if_unfinished(job)
        return bool(jobs)

    def _apply(self, command: str, id: str) -> bool | None:
        if not (entry := self._find(id)):
            return None
        if command == "CANCEL":
            return entry._is_unfinished and self._cancel(id)
        return "prepared" in entry.options and entry._snapshot.state != "cancelled"

    def _commit(self, id: str) -> None:
        if (entry := self._find(id)) and entry._snapshot.state == "prepared":
            entry._snapshot = entry._snapshot._replace(state="waiting")
            self.enqueued.append(entry)

    def _waiting(self) -> Iterator[EnqueuedTask]:
        # The list grows while tasks run, and a callback can be older than a member's successor.
        has_found = True
        while has_found:
            has_found = False
            for entry in self.enqueued:
                is_due = entry._snapshot.state == "waiting" and not self._is_held(entry)
                is_due &= not getattr(entry._task, "_is_remote", False)
                # An eager capture gets here from within a task or a start hook. The outer call then runs what is left.
                if is_due and not (self._is_starting or self._follows_running_job(entry)):
                    yield entry
                    has_found |= entry._snapshot.state != "waiting"

    def _follows_running_job(self, entry: EnqueuedTask) -> bool:
        running = (each for each in self.enqueued if each.queue == entry.queue and each._snapshot.state == "running")
        follows = entry.options.get("rerun") or entry.options.get("replace")
        return bool(follows) and entry.options["key"] in (each.options.get("key") for each in running)

    @contextmanager
    def _starting(self, worker: Hooked, stops: ExitStack | AsyncExitStack) -> Iterator[None]:
        self._started.append(worker)
        stops.callback(self._started.remove, worker)
        self._is_starting = True
        try:
            yield
        finally:
            self._is_starting = False

    def _is_held(self, entry: EnqueuedTask) -> bool:
        return bool((members := members_of(entry)) and self._batches().open_jobs(members, entry))

    def _begin(self, first: EnqueuedTask) -> _Run:
        chunking, run = getattr(first._task, "_chunking", None), _Run()
        for entry in self._chunk_of(first, chunking) if chunking else [first]:
            entry._snapshot = entry._snapshot._replace(state="running", attempt=1)
            if members_of(entry) and (failure := self._batches().failure(entry)):
                run.left_out.append((entry, _chunks.Ending(error=failure)))
            else:
                run.entries.append(entry)
        if run.entries:
            run.job = _chunks.stand_in([each._job for each in run.entries]) if chunking else first._job
        return run

    def _chunk_of(self, first: EnqueuedTask, chunking: _chunks.Chunking) -> list[EnqueuedTask]:
        """The waiting jobs of its queue, with one job of each group. `rerun` makes a group of its key."""
        by_group: dict[object, EnqueuedTask] = {}
        for entry in (first, *self._waiting()):
            if entry.queue == first.queue and len(by_group) < chunking.size:
                group = entry.options.get("key" if entry.options.get("rerun") else "group")
                by_group.setdefault(id(entry) if group is None else group, entry)
        return list(by_group.values())[: chunking.count_within_cost(each._job for each in by_group.values())]

    def _end(self, run: _Run) -> list[tuple[EnqueuedTask, BaseException]]:
        """Record how each job has ended, and return the failed ones."""
        failures = []
        for entry, (result, error, _) in [*run.left_out, *zip(run.entries, run.endings(), strict=True)]:
            if entry._snapshot.state == "cancelled":
                # The parts of a member that was splitting its work meet their batch only in its successor.
                self._cancel_all(result.options.get("after") or () if isinstance(result, Then) else ())
                failures += [(entry, error)] if error and not isinstance(error, JobAborted) else []
                continue
            if error is None:
                try:
                    self._succeed(entry, result)
                    continue
                except Exception as refusal:
                    error = refusal
            entry._snapshot = entry._snapshot._replace(state="failed", reason="dead", error=describe(error))
            failures.append((entry, error))
        return failures

    def _succeed(self, entry: EnqueuedTask, returned: object) -> None:
        result = _results.encode(returned.result if isinstance(returned, Then) else returned)
        if isinstance(returned, Then) and (members := returned.options.get("after")):
            self._batches().refuse_cycle(entry, members)
        entry._snapshot = Snapshot("succeeded", "acknowledged", result)
        if isinstance(returned, Then) and returned._task:
            entry._successor = self._find(self._add(returned._task, returned.queue, returned.body, returned.options))


#: It is global, since test clients run the application in other threads.
active: Capture | None = None


@contextmanager
def capture(*, eager: bool = False, hooks: bool = False) -> Iterator[Capture]:
    """Within the block, tasks are kept in memory instead of being sent to a server.

    `eager`: each runs at once. `hooks`: they run with the `on_start`, `around` and `on_stop` hooks of their worker.
    """
    global active
    previous, active = active, Capture(eager=eager, hooks=hooks)
    _captured.active = active
    try:
        yield active
    finally:
        _captured.active = active = previous


def _result_of(outcome: Any) -> object:
    if outcome.error is not None:
        raise outcome.error
    return outcome.result


def _cancel_if_unfinished(entry: EnqueuedTask) -> None:
    if entry._is_unfinished:
        entry._snapshot = entry._snapshot._replace(state="cancelled", reason="cancelled")
        entry._job.cancellation.set("cancelled")


def _replace_if_waiting(entry: EnqueuedTask | None) -> bool:
    if not entry or entry._snapshot.state != "waiting":
        return False
    entry._snapshot = entry._snapshot._replace(state="cancelled", reason="replaced")
    return True


def _can_follow(entry: EnqueuedTask, holder: EnqueuedTask) -> bool:
    """Whether the server adds a job with `replace` behind the key's job, which has started."""
    is_plain = not any(entry.options.get(name) for name in ("window", "prepared", "after"))
    return is_plain and holder._snapshot.state == "running" and holder.options.get("retry") != 0


def _final_failure(entry: EnqueuedTask, error: BaseException) -> FinalFailure | None:
    """A capture retries nothing, so each failure is final. A snooze or an interruption is no failure."""
    is_failure = isinstance(error, Exception) and not isinstance(error, Snooze) and entry._snapshot.state == "failed"
    return entry._task._final_failure(entry._job, error) if is_failure else None


def _resolve(returned: object) -> object:
    return _outside_event_loop(lambda: _handlers.resolve_blocking(returned))


def _outside_event_loop[T](function: Callable[[], T]) -> T:
    """Call a function that may wait for the shared event loop, in a thread that runs no loop meanwhile."""
    with lending_loop(force=True):
        if asyncio._get_running_loop() is None:
            return function()
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(contextvars.copy_context().run, function).result()
