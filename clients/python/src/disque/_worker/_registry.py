"""What both workers have in common: their handlers, tasks and hooks."""

import math
import time
from collections.abc import Callable, Collection, Coroutine, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Unpack, cast, overload
from weakref import WeakSet

from .._client import _partitioned
from .._client._options import Duration, seconds
from .._connection._protocol import Call
from .._tasks import _chunks, _final_failure, _handlers, _partitions, _periodic, _successors
from .._tasks._chunked_task import ChunkedTask, ChunkedTaskDecorator
from .._tasks._chunks import Chunking
from .._tasks._periodic import Periodic, Timing
from .._tasks._producer import Producer
from .._tasks._retry_rule import ExceptionTypes, RetryRule
from .._tasks._rules import TaskRules
from .._tasks._task_options import TaskOptions, check_concurrency, for_declare, refuse_unknown_in_declaration
from .._work import CLEANUP, log
from ..cancellation import Cancellation
from ..jobs import Job
from ..tasks import Task, TaskDecorator
from . import _around
from ._around import Around
from ._senders import Senders

#: Seconds that a job waits for a worker that knows its task and arguments.
DEPLOY_WINDOW = 3600.0
#: Seconds for which the worker waits for hooks that report a time limit or a crash.
REPORT_TIMEOUT = 5.0


class DeclarationOptions(TaskOptions, total=False):
    """The options of `task`, with or without chunks. Its docstring explains them."""

    queue: str | None
    time_limit: Duration | None
    concurrency: int | None
    retry_on: ExceptionTypes | None
    give_up_on: ExceptionTypes | None
    on_final_failure: _final_failure.Hook | None
    partitioned: bool
    cost: int | Callable[..., int] | None


class Functions[F: Callable[[Job], Any]]:
    """Which function does the jobs of which queue."""

    _open: Callable[[], Any]
    #: Whether its jobs run in an event loop.
    _is_async = False

    def __init__(
        self,
        time_limit: float | None = None,
        *,
        grace: float = 30.0,
        max_tasks: int | None = None,
        max_memory: int | None = None,
        deploy_window: Duration = DEPLOY_WINDOW,
        queue_prefix: str = "",
    ) -> None:
        if not isinstance(queue_prefix, str):
            raise TypeError("queue_prefix must be a string")
        _check_time_limit(time_limit)
        if any(limit is not None and limit < 1 for limit in (max_tasks, max_memory)):
            raise ValueError("max_tasks and max_memory must be at least 1")
        self.time_limit = time_limit
        self.grace = grace
        self.max_tasks = max_tasks
        self.max_memory = max_memory
        self.deploy_window = seconds(deploy_window)
        self._queue_prefix = queue_prefix
        self._time_limits: dict[str, float | None] = {}
        #: By queue, how many of its jobs may run at once in a process.
        self._concurrency: dict[str, int] = {}
        self.by_queue: dict[str, F] = {}
        self._around: list[Around] = []
        #: The jobs whose time limit the hooks have seen. A job is not hashable, so its signal stands for it.
        self._reported: WeakSet[Cancellation] = WeakSet()
        self._start_hooks: list[Callable[[], object]] = []
        self._stop_hooks: list[Callable[[], object]] = []
        self._outbox_senders = Senders()
        #: The queues of tasks, which have no order of preference.
        self._taking_turns: set[str] = set()
        #: By the queues of typed tasks and of Django's.
        self._rules: dict[str, TaskRules] = {}
        self._tasks: dict[str, Task[..., Any]] = {}
        #: The queues of the partitioned tasks.
        self._partitioned: list[str] = []
        #: By the queues of the tasks with `chunk`.
        self._chunking: dict[str, Chunking] = {}
        self._schedules: dict[str, Periodic] = {}
        self._excluded: set[str] = set()
        self._task_producer = Producer(lambda: self._open())
        self._final_hooks_deadline = math.inf

    def on(self, *queues: str, time_limit: float | None = None) -> Callable[[F], F]:
        """Makes the function below do the jobs of these queues. Queues that were named first are served first.

        `time_limit` overrides the worker's.
        """
        _check_time_limit(time_limit)

        def register(function: F) -> F:
            _handlers.check(function)
            for queue in queues:
                self._refuse_second(queue, function)
                if isinstance(queue, str) and queue.endswith("*"):
                    advice = "For a queue per customer, use partitioned=True; Django's tasks have no partitions"
                    raise ValueError(f"{queue!r} is no pattern. {advice}")
                self.by_queue[queue] = function
                self._time_limits[queue] = time_limit
            return function

        return register

    @overload
    def task[**P, R](self, function: Callable[P, Coroutine[Any, Any, R]], /) -> Task[P, R]: ...

    @overload
    def task[**P, R](self, function: Callable[P, R], /) -> Task[P, R]: ...

    @overload
    def task(self, **options: Unpack[DeclarationOptions]) -> TaskDecorator: ...

    @overload
    def task(
        self,
        *,
        chunk: int,
        chunk_wait: Duration | None = None,
        chunk_cost: int | None = None,
        **options: Unpack[DeclarationOptions],
    ) -> ChunkedTaskDecorator: ...

    def task(  # type: ignore[misc]
        self,
        function: Any = None,
        /,
        *,
        queue: str | None = None,
        time_limit: Duration | None = None,
        concurrency: int | None = None,
        retry_on: ExceptionTypes | None = None,
        give_up_on: ExceptionTypes | None = None,
        on_final_failure: _final_failure.Hook | None = None,
        partitioned: bool = False,
        chunk: int | None = None,
        chunk_wait: Duration | None = None,
        chunk_cost: int | None = None,
        **options: Any,
    ) -> Any:
        """Makes the function below a `Task`, with a queue of its own: `queue`, or else the function's name.

        Durations are seconds or a `timedelta`. These options apply to the task as a whole:

        - `time_limit`: how long one attempt may run; by default, the worker's limit.
        - `concurrency`: how many of its jobs each worker process runs at once.
        - `retry_on`, `give_up_on`: an exception dead-letters the job at once if its type is in `give_up_on`, or if
          `retry_on` is given and lacks it.
        - `partitioned`: `using(partition=KEY)` gives each customer a queue, which can have its own rate.
        - `chunk`: the function gets a list of up to so many items, one for each job, and returns nothing or an outcome
          for each. It is called when the list is full, or `chunk_wait` after its first job (0.1). See `ChunkedTask`.
        - `chunk_cost`: the most that the jobs of one call may cost together. A job that costs more runs alone.

        `Task.using` can change these for one job. A queue's policy replaces their defaults:

        - `max_attempts`: attempts before the job is dead-lettered (14); with 0, it is retried until its TTL ends.
        - `backoff`: the delay between attempts, or the first and the longest (from a second to an hour).
        - `lease`: how long the job of a dead worker waits for another (60). With 0, it runs at most once.
        - `ttl`: how long after it is due an unfinished job expires (never).
        - `keep`: how long the status and result are stored (an hour).

        `cost` is what a job takes from a `cost-rate` (1): an integer, or a function that gets the task's arguments when
        it is enqueued, or with `chunk` one item. `Task.using` takes an integer instead.

        `using` can also change `enqueue_timeout`, which limits `enqueue`, `status` and `cancel` (5), and the other
        options of `Disque.add`, such as `delay`, `at`, `priority`, `group`, `key`, `window`, `replace`, `max_wait`,
        `rerun`, `attributes`, `max_len`, `replicate` and `sync`.

        `on_final_failure(arguments, error)` is called after this worker has dead-lettered a job, with a dict of the
        task's arguments. It is not called if the server dead-letters the job, as after a lost machine.
        """
        check_concurrency(concurrency)
        if not isinstance(partitioned, bool):
            raise TypeError(f"partitioned must be True or False, not {partitioned!r}")
        if on_final_failure is not None:
            _final_failure.check(on_final_failure)
        retry_rule = RetryRule(retry_on, give_up_on)
        chunking = _chunks.declare(chunk, chunk_wait, chunk_cost)
        cost_of = options.pop("cost") if callable(options.get("cost")) else None

        def register(function: Callable[..., Any]) -> Task[..., Any]:
            if not callable(function):
                raise TypeError("a task must be a function; name its queue with queue=")
            _handlers.check(function)
            name = self._queue_prefix + (queue or function.__name__)
            refuse_unknown_in_declaration(name, options)
            self._refuse_second(name, function)
            if partitioned:
                _partitions.check_task(name, map(str, self.by_queue))
            kind: Callable[..., Task[..., Any]] = ChunkedTask if chunking else Task
            task = kind(function, name, self._task_producer, options)
            task._cost_of = cost_of
            if chunking:
                task._chunking = self._chunking[name] = chunking
            if partitioned:
                task._is_partitioned = True
                self._partitioned.append(name)
                _partitioned.tasks.add(name)
            self.on(task.queue, time_limit=None if time_limit is None else seconds(time_limit))(
                cast(F, task._run_async if self._is_async else task._run)
            )
            self._taking_turns.add(task.queue)
            if concurrency:
                self._concurrency[task.queue] = concurrency
            declared = for_declare(
                task.options, is_partitioned=partitioned, has_failure_hook=on_final_failure is not None
            )
            self._rules[task.queue] = TaskRules(declared, retry_rule)
            self._tasks[task.queue] = task
            task._siblings = self._tasks
            task._worker, task._on_final_failure = self, on_final_failure
            return task

        return register if function is None else register(function)

    def around[A: Around](self, hook: A) -> A:
        """Enters what `hook(job)` returns around each job: for logging, tracing and reporting of errors, which it sees.

        If it suppresses an exception, the job is acknowledged. It also sees a time limit as `JobAborted` and a crash as
        `ProcessDied`, and cannot suppress those. If the job's code has not returned, it is entered again for that.
        The asyncio worker also takes an asynchronous context manager.
        """
        self._around.append(hook)
        return hook

    def on_start[Hook: Callable[[], object]](self, hook: Hook) -> Hook:
        """Calls the function below in each worker process, before its first job. Open connections there."""
        self._start_hooks.append(hook)
        return hook

    def on_stop[Hook: Callable[[], object]](self, hook: Hook) -> Hook:
        """Calls the function below in each worker process, after its last job. The last one registered is first."""
        self._stop_hooks.insert(0, hook)
        return hook

    def schedule(
        self,
        task: Task[..., Any],
        *,
        args: Sequence[object] = (),
        kwargs: Mapping[str, object] | None = None,
        **timing: Unpack[Timing],
    ) -> None:
        """Declares a periodic task. Give `cron`, such as `"0 9 * * mon-fri"` in the time zone `tz`, or `every`.

        The worker keeps the schedule set in the server while it runs. `name` tells several of one task apart.
        Unless `overlap` is true, a tick is skipped while the job of the previous one is unfinished.
        `missed` says how many jobs make up for ticks that the cluster has missed. With `all`, no tick is skipped.
        """
        if isinstance(task, Task) and task.queue != task._own_queue:
            raise ValueError("a schedule takes no partition; schedule a task that enqueues a job for each customer")
        if not isinstance(task, Task) or task.queue not in self._tasks:
            raise TypeError("only a task of this worker can be scheduled")
        call = tuple(args), dict(kwargs or {})
        body, options = task._body(*call), task._options_for(*call)
        _periodic.declare(self._schedules, Periodic(task.queue, body, options, **timing))

    def select(self, only: Collection[str] = (), *, exclude: Collection[str] = ()) -> None:
        """Restricts the worker to some of its tasks and queues, by name. A task's name may omit `queue_prefix`."""
        full_names = {queue.removeprefix(self._queue_prefix): queue for queue in self._tasks}
        full_names |= {queue: queue for queue in self.by_queue}
        only, exclude = ([full_names.get(name, name) for name in names] for names in (only, exclude))
        if unknown := {*only, *exclude} - self.by_queue.keys():
            raise ValueError(f"there is no task or queue {min(unknown)!r}, only {', '.join(self.by_queue)}")
        self._excluded = {queue for queue in self.by_queue if queue in exclude or (only and queue not in only)}

    def _refuse_second(self, queue: str, function: Callable[..., Any]) -> None:
        _partitions.refuse_overlap(str(queue), self._partitioned)
        if queue in self.by_queue:
            first = self._tasks[queue].function if queue in self._tasks else self.by_queue[queue]
            names = f"{_full_name(first)} and {_full_name(function)}"
            raise ValueError(f"two functions for the queue {queue!r}: {names}; give one of them another queue")

    def _with_task(self, job: Job) -> Job:
        """Record in a job of a partition which task it belongs to."""
        return job._of_task(_partitions.task_of(job.queue, self._partitioned)) if self._partitioned else job

    def _check(self) -> None:
        """Raise what keeps the worker from starting. A process that only enqueues is not concerned."""
        self._queues()
        _around.check(self._around, is_async=self._is_async)

    @contextmanager
    def _redirected(self, open: Callable[[], Any]) -> Iterator[None]:
        """Within the block, this worker and its tasks get their clients from `open`."""
        previous, self._open = self._open, open
        try:
            with self._task_producer.with_new_clients():
                yield
        finally:
            self._open = previous

    def _has_unreported_time_limit(self, job: Job) -> bool:
        """True only once, so that the hooks see each time limit once."""
        if job.cancellation.reason != "time-limit" or job.cancellation in self._reported:
            return False
        self._reported.add(job.cancellation)
        return True

    def _report_to_hooks(self, job: Job, error: Exception) -> Call[None]:
        """Show the hooks the end of an attempt whose code has not returned."""
        if job.cancellation not in self._reported:
            self._reported.add(job.cancellation)
            yield "call", lambda: self._raise_in_hooks(job, error)

    def _invoke(self, job: Job) -> Any:
        """Run a job's function within the hooks, and return its `Outcome`."""
        raise NotImplementedError

    def _checked_result(self, job: Job, result: object) -> object:
        """Tasks check their results themselves, before they encode them."""
        if job._task_queue not in self._rules:
            _successors.refuse_stray(result, may_consume=True)
        return result

    def _raise_in_hooks(self, job: Job, error: Exception) -> object:
        """A hook may wait for a lock that the hung job holds, so this must end after `REPORT_TIMEOUT`."""
        raise NotImplementedError

    def _after_dead_letter(self, job: Job, error: BaseException) -> Call[None]:
        if (task := self._tasks.get(job._task_queue)) and (failure := task._final_failure(job, error)):
            run = failure.run_in_task if self._is_async else failure.run_in_thread
            yield "call", lambda: run(lambda: self._final_hooks_deadline)

    @contextmanager
    def _closing(self) -> Iterator[None]:
        """Surrounds the end of a run, after its grace period. `on_final_failure` then gets only `CLEANUP` seconds."""
        self._final_hooks_deadline = time.monotonic() + CLEANUP
        try:
            yield
        finally:
            self._final_hooks_deadline = math.inf

    def _time_limit(self, job: Job) -> float | None:
        own = rules.time_limit(job) if (rules := self._rules.get(job._task_queue)) else None
        return own or self._time_limits.get(job._task_queue) or self.time_limit

    def _queues(self) -> list[str]:
        if not self.by_queue:
            advice = "import the modules that use @worker.task or @worker.on before the worker starts"
            raise ValueError(f"the worker has no task or handler: {advice}")
        if not (queues := [queue for queue in self.by_queue if queue not in self._excluded]):
            raise ValueError("every task and queue is excluded")
        return queues


@contextmanager
def logging_other_errors(job: Job, error: Exception) -> Iterator[None]:
    """Surrounds the hooks within which `error` is raised."""
    try:
        yield
    except BaseException as raised:
        if raised is not error and raised.__context__ is not error:
            log.exception("a hook has failed for job %s of %s", job.id, job.queue)


def _full_name(function: Callable[..., Any]) -> str:
    return f"{function.__module__}.{function.__qualname__}" if hasattr(function, "__qualname__") else repr(function)


def _check_time_limit(seconds: float | None) -> None:
    if seconds is not None and not seconds > 0:
        raise ValueError("time_limit must be a positive number of seconds")
