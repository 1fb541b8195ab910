"""Functions that run as jobs, with their arguments and results as JSON."""

import contextlib
import copy
import functools
import inspect
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from typing import Any, Generic, ParamSpec, Protocol, TypeVar, Unpack, overload
from uuid import UUID
from weakref import WeakKeyDictionary

from . import _markers
from ._client import _rerun
from ._client._options import MAX_MEMBERS, JobOptions, checked_cost, refuse_rerun
from ._client._plan import Plan
from ._results import Then, arguments_json, check_length, exact_json
from ._tasks import _batches, _capture, _flask, _partitions, _rules, _successors, _task_options
from ._tasks._batches import Batch, Member
from ._tasks._chunks import Chunking
from ._tasks._conversion import Conversion, Direction, UnknownField, signature
from ._tasks._failure_text import headline
from ._tasks._final_failure import FinalFailure, Hook
from ._tasks._producer import Jobs, Keys, Producer, deadline
from ._tasks._task_options import DEFAULTS, TaskOptions, UsingOptions
from ._tasks._threads import threads
from ._work import GiveUp, NeedsNewerWorker, current_job, is_at_most_once, log
from .cancellation import Cancellation
from .handles import TaskHandle
from .jobs import Job

__all__ = ["Task", "TaskHandle", "current_batch"]

#: The arguments of one call, by position or by name.
Arguments = tuple[Any, ...] | Mapping[str, Any]

_NOT_GIVEN: Any = object()

#: The task that runs each job. A job is not hashable, so its cancellation signal stands for it.
_running_tasks: WeakKeyDictionary[Cancellation, Task[..., Any]] = WeakKeyDictionary()

P = ParamSpec("P")
# Type checkers would infer an invariant result for a type parameter, because `enqueue_many` returns a list.
R_co = TypeVar("R_co", covariant=True)


class Task(Generic[P, R_co]):  # noqa: UP046
    """What `@worker.task` makes of a function. A job's body is a JSON object with the arguments by name."""

    _conversion_class = Conversion
    #: Set for a `ChunkedTask`.
    _chunking: Chunking | None = None
    #: Works out the cost of each job from its arguments.
    _cost_of: Callable[..., int] | None = None
    #: The options for which a plan was last made, and that plan.
    _planned: tuple[JobOptions, Plan] | None = None

    def __init__(self, function: Callable[P, Any], queue: str, producer: Producer, options: TaskOptions) -> None:
        functools.update_wrapper(self, function)
        self.function = function
        #: Where its jobs go: the task's own queue, or after `using(partition=…)`, that of the partition.
        self.queue = queue
        self._own_queue = queue
        self._is_partitioned = False
        self.options: JobOptions = _task_options.merge(DEFAULTS, _task_options.normalize(queue, options))
        self._producer = producer
        self._conversion = self._conversion_class(function)
        self._signature = self._conversion.signature
        kinds = {parameter.kind for parameter in self._signature.parameters.values()}
        self._is_variadic = bool(kinds & {inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD})
        #: The parameters, if each can be given by position and by name.
        self._ordinary_names = (
            tuple(self._signature.parameters) if kinds == {inspect.Parameter.POSITIONAL_OR_KEYWORD} else ()
        )
        self._needs_thread = not inspect.iscoroutinefunction(function)
        self._batch: Batch | None = None
        #: All tasks of its worker, by queue.
        self._siblings: Mapping[str, Task[..., Any]] = {}
        self._worker: _capture.Hooked | None = None
        self._on_final_failure: Hook | None = None

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> Any:
        """Run the function here and now."""
        return self.function(*args, **kwargs)

    def using(self, *, partition: str | int | UUID = _NOT_GIVEN, **options: Unpack[UsingOptions]) -> Task[P, R_co]:
        """Return a copy of the task with other options of `Disque.add`, such as `delay`, `at` or `cost`.

        In a task with `partitioned=True`, `partition` names the customer whose queue gets the jobs.
        Raises `TypeError` for an unknown option, `ValueError` for `prepared` in a partition, and what `queue_of` does.
        """
        task = copy.copy(self)
        task.options = _task_options.merge(self.options, _task_options.normalize(self._own_queue, options))
        if "cost" in options:
            task._cost_of = None
        if partition is not _NOT_GIVEN:
            task.queue = self.queue_of(partition)
        if self._is_partitioned and task.queue != self._own_queue and task.options.get("prepared") is not None:
            raise ValueError("a partition takes no prepared job, since nobody gets its status checks; use the outbox")
        return task

    def queue_of(self, partition: str | int | UUID) -> str:
        """Return the name of a partition's queue, for `set_policy`, `pause_for` and the like.

        Raises `TypeError` if the task is not partitioned or the key is not text, an integer or a UUID, and
        `ValueError` if the key is empty or has more than 128 bytes once percent-encoded.
        """
        if not self._is_partitioned:
            raise TypeError(f"the task {self._own_queue} has no partitions; declare it with partitioned=True")
        return _partitions.queue_of(self._own_queue, partition)

    def after(self, batch: Iterable[TaskHandle[Any]], *, only_if_succeeded: bool = True) -> Task[P, R_co]:
        """The same task as the callback of a batch: it runs once all these jobs have succeeded.

        `current_batch` gives it their handles. It is dead-lettered if one of them has not succeeded, or if its outcome
        is no longer known. With `only_if_succeeded=False`, it runs however they end.

        Raises `ValueError` for more than 100,000 members. Enqueueing raises `Refused` if the callback has a key whose
        job lacks one of these members.
        """
        handles = list(batch)
        if not all(isinstance(handle, TaskHandle) for handle in handles):
            raise TypeError("a batch is a list of the handles that enqueue returns")
        task = copy.copy(self)
        members = [Member(handle.queue, handle.id) for handle in handles]
        task._batch = _batches.extend(self._batch, members, only_if_succeeded=only_if_succeeded)
        task._planned = None
        return task

    def enqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> TaskHandle[R_co]:
        """Add a job with these arguments, and return its handle. If its key is taken, return that job's handle.

        Raises `TypeError` for arguments that do not fit or cannot be sent, `ValueError` for options that conflict, and
        `Refused` if the server declines the job. After `Unreachable` no job was added, and after `ReplyLost` it may
        have been.
        """
        body, options = self._single_job(args, kwargs)
        with deadline(options.get("timeout")):
            return self._handle(self._producer.add(self, self.queue, body, options))

    async def aenqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> TaskHandle[R_co]:
        """Like `enqueue`, for a coroutine."""
        body, options = self._single_job(args, kwargs)
        with deadline(options.get("timeout")):
            return self._handle(await self._producer.aadd(self, self.queue, body, options))

    def enqueue_many(self, calls: Iterable[Arguments], *, keys: Keys = None) -> list[TaskHandle[R_co]]:
        """Enqueue up to 10,000 jobs in one command, all or none, and return their handles in order.

        Each call is a tuple of arguments, or a dict of them. Raises what `enqueue` does.

        With `keys`, one for each call, it adds only the jobs that are missing, so it is safe to repeat within `window`,
        which is three hours by default. Only then is it sent again after a lost reply, and an error may leave a part.
        """
        jobs, options = self._many_jobs(calls), self._add_options()
        with deadline(options.get("timeout")):
            return [self._handle(id) for id in self._producer.add_many(self, self.queue, jobs, keys, options)]

    async def aenqueue_many(self, calls: Iterable[Arguments], *, keys: Keys = None) -> list[TaskHandle[R_co]]:
        """Like `enqueue_many`, for a coroutine."""
        jobs, options = self._many_jobs(calls), self._add_options()
        with deadline(options.get("timeout")):
            return [self._handle(id) for id in await self._producer.aadd_many(self, self.queue, jobs, keys, options)]

    def successor(self, /, *args: P.args, **kwargs: P.kwargs) -> Then:
        """For a task or handler to return: this task is enqueued as that job is acknowledged."""
        body, options = self._body(args, kwargs), self._options_for(args, kwargs)
        then = Then(self.queue, _batches.wrap(self._batch, body), **options)
        then._task = self
        return then

    def handle(self, id: str) -> TaskHandle[R_co]:
        """Return the handle of a job that any process has enqueued. It does not check that the job exists.

        Its status and its result raise `ValueError` if the server shows that the job belongs to another task.
        """
        handle = self._handle(id)
        handle._task = self._own_queue
        return handle

    def _handle(self, id: str) -> TaskHandle[R_co]:
        load = self._conversion.load_result
        is_kept, timeout = bool(self.options.get("keep")), self.options.get("timeout")
        return TaskHandle(self._producer, id, is_kept=is_kept, queue=self.queue, load=load, timeout=timeout)

    def _add_options(self) -> Plan:
        if self._planned is None or self._planned[0] is not self.options:
            self._planned = self.options, Plan(_batches.hold(self._batch, _task_options.for_add(self.options)))
        return self._planned[1]

    def _options_for(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Plan:
        """Call this after `_body`, which checks the arguments."""
        plan = self._add_options()
        return plan.with_cost(self._cost(self._cost_of, args, kwargs)) if self._cost_of else plan

    def _cost(self, cost_of: Callable[..., int], args: tuple[Any, ...], kwargs: dict[str, Any]) -> int:
        """The function gets the arguments as the task does in a worker: by position, and with their defaults."""
        is_complete = not kwargs and len(args) == len(self._ordinary_names) > 0
        if not (is_complete or self._chunking or self._conversion.is_decorated):
            bound = self._signature.bind(*args, **kwargs)
            bound.apply_defaults()
            args, kwargs = bound.args, bound.kwargs
        return checked_cost(cost_of(*args, **kwargs), f"the cost of a job of the task {self._own_queue}")

    def _single_job(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[str, dict[str, Any]]:
        """Return the body and the options."""
        body, options = self._body(args, kwargs), self._options_for(args, kwargs)
        if options.get("rerun"):
            _rerun.check(options)
        return _batches.wrap(self._batch, body), options

    def _bind(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Mapping[str, Any]:
        """Return the arguments by name. `Signature.bind` is slow, and not needed if all are given in order."""
        names = self._ordinary_names
        if names and len(args) <= len(names) and tuple(kwargs) == names[len(args) :]:
            return dict(zip(names, args, strict=False), **kwargs)
        bind = self._signature.bind_partial if self._conversion.is_decorated else self._signature.bind
        return bind(*args, **kwargs).arguments

    def _dump(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        return self._conversion.arguments("dump", self._bind(args, kwargs), may_be_verbatim=True)

    def _body(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> str:
        arguments = self._dump(args, kwargs)
        try:
            return arguments_json(self._conversion.with_types(arguments))
        except (TypeError, ValueError) as error:
            rule = "must be JSON, or be annotated with a type that pydantic supports"
            raise TypeError(f"the arguments of the task {self._own_queue} {rule}: {error}") from None

    def _many_jobs(self, calls: Iterable[Arguments]) -> Jobs:
        if self.options.get("rerun"):
            refuse_rerun()
        if self.options.get("key") is not None:
            raise ValueError("enqueue_many takes no key, since all its jobs would share it; give it keys")
        bodies, costs = [], []
        for call in calls:
            if not isinstance(call, (tuple, Mapping)):
                raise TypeError(f"each call must be a tuple or a dict of arguments, not a {type(call).__name__}")
            args, kwargs = (call, {}) if isinstance(call, tuple) else ((), dict(call))
            bodies.append(_batches.wrap(self._batch, self._body(args, kwargs)))
            if self._cost_of:
                costs.append(self._cost(self._cost_of, args, kwargs))
        if len(bodies) * len(self._add_options().get("after") or ()) > MAX_MEMBERS:
            raise ValueError(
                f"the callbacks of one call may have {MAX_MEMBERS:,} members in all: enqueue fewer at once"
            )
        return Jobs(bodies, costs or None)

    def _parse(self, job: Job) -> dict[str, Any]:
        try:
            named = self._conversion.parse(_batches.unwrap(job.body)[1])
            if named is None:  # Node.js sends this for a task without data.
                named = {}
            if not isinstance(named, dict):
                raise ValueError("it is not a JSON object")
        except ValueError as error:
            raise GiveUp(f"the body does not fit the task {self._own_queue}: {error}") from None
        return named

    def _named_arguments(self, job: Job, direction: Direction = "load") -> dict[str, Any]:
        named = self._parse(job)
        with self._fitting():
            if unknown := named.keys() - self._signature.parameters.keys():
                raise TypeError(f"unexpected argument {min(unknown)!r}")
            return self._conversion.arguments(direction, named)

    def _arguments(self, job: Job, direction: Direction = "load") -> inspect.BoundArguments:
        named = self._named_arguments(job, direction)
        given = inspect.BoundArguments(self._signature, named)  # type: ignore[arg-type, unused-ignore]
        if len(named) == len(self._signature.parameters) and not self._is_variadic:
            return given  # Nothing is missing, and binding is slow.
        with self._fitting():
            if self._conversion.is_decorated and self._decorator_takes(given):
                return given  # A default would collide with an argument that the decorator supplies.
            given.apply_defaults()
            return self._signature.bind(*given.args, **given.kwargs)

    def _known_arguments(self, job: Job, error: UnknownField) -> inspect.BoundArguments:
        """Return the arguments of a plain job without their unknown fields. It blocks while it asks the server."""
        self._allow_unknown_field(job, error)
        return self._arguments(job, "load-known")

    def _allow_unknown_field(self, job: Job, error: UnknownField) -> None:
        client = self._producer.blocking()
        client._run(_rules.allow_unknown_field(client._core, job, error))

    def _decorator_takes(self, given: inspect.BoundArguments) -> bool:
        try:
            signature(self.function, follow_wrapped=False).bind(*given.args, **given.kwargs)
        except TypeError:
            return False
        except ValueError:  # A decorator in C, such as `functools.cache`, has no signature.
            pass
        return True

    @contextlib.contextmanager
    def _fitting(self) -> Iterator[None]:
        """Arguments that do not fit may be meant for a newer version of the task."""
        try:
            yield
        except (TypeError, ValueError) as error:
            raise NeedsNewerWorker(f"the body does not fit the task {self._own_queue}: {error}") from None

    def _final_failure(self, job: Job, error: BaseException) -> FinalFailure | None:
        """The call of `on_final_failure`, if the task has that hook."""
        if self._on_final_failure is None:
            return None
        _running_tasks[job.cancellation] = self
        return FinalFailure(self._on_final_failure, job, lambda: self._final_arguments(job), error)

    def _final_arguments(self, job: Job) -> dict[str, Any]:
        return self._arguments(job, "load-known").arguments

    def _member(self, member: Member) -> TaskHandle[Any]:
        partitioned = (queue for queue, task in self._siblings.items() if task._is_partitioned)
        if task := self._siblings.get(member.queue) or self._siblings.get(
            _partitions.task_of(member.queue, partitioned)
        ):
            handle = task._handle(member.id)
            handle.queue = member.queue
            return handle
        return TaskHandle(self._producer, member.id, is_kept=True, queue=member.queue)

    def _run(self, job: Job) -> object:
        """The handler in a thread worker."""
        try:
            arguments = self._arguments(job)
        except UnknownField as error:
            arguments = self._known_arguments(job, error)
        return self._call(job, arguments)

    async def _run_async(self, job: Job) -> object:
        """The handler in an asyncio worker, whose event loop a plain function would block."""
        if self._needs_thread:
            return await threads.run(lambda: self._run_in_thread(job))
        try:
            arguments = self._arguments(job)
        except UnknownField as error:
            arguments = await threads.run(functools.partial(self._known_arguments, job, error))
        return self._call(job, arguments)

    def _run_in_thread(self, job: Job) -> object:
        with _flask.PoppingContexts():  # The thread has a copy of the job's context.
            return self._run(job)

    def _call(self, job: Job, arguments: inspect.BoundArguments) -> object:
        _running_tasks[job.cancellation] = self
        with _final_if_not_retried(job):
            returned = self.function(*arguments.args, **arguments.kwargs)
        return self._finish(job, returned) if inspect.isawaitable(returned) else self._encode(job, returned)

    async def _finish(self, job: Job, returned: object) -> object:
        with _final_if_not_retried(job):
            while inspect.isawaitable(returned):
                returned = await returned
        return self._encode(job, returned)

    def _encode(self, job: Job, returned: object) -> object:
        if inspect.isgenerator(returned) or inspect.isasyncgen(returned):
            return returned  # The worker refuses it.
        _successors.refuse_stray(returned)
        try:
            value = returned.result if isinstance(returned, Then) else returned
            data = self._conversion.dump_result(value)
            result = exact_json(self._conversion.with_types(data) if job._task_format else data)
            if not _capture.active:
                check_length(result)
        except Exception as error:
            _successors.refuse_stray(returned, may_consume=True)
            # The function has done its work, so the job must not run again.
            log.error("the result of job %s of %s is discarded: %s", job.id, job.queue, error)
            result = _markers.NO_RESULT.decode() + f"{type(error).__name__}: {error}"[:1000]
        if not isinstance(returned, Then):
            return result
        then = copy.copy(returned)
        then.result = result
        return then


def current_batch(job: Job | None = None) -> list[TaskHandle[Any]]:
    """In a task that was enqueued with `after`, the handles of its batch, in order. In any other task, none.

    In a task with `chunk`, give it one of `current_jobs()`.
    """
    running = current_job()
    if (task := _running_tasks.get(running.cancellation)) is None:
        raise LookupError("this is no typed task; in a Django task, use disque.django.current_batch")
    if job is None and "_call" in vars(running):
        raise LookupError("each job of a chunk has its own batch: give current_batch one of current_jobs()")
    return [task._member(member) for member in _batches.unwrap((job or running).body)[0]]


class TaskDecorator(Protocol):
    @overload
    def __call__[**P, R](self, function: Callable[P, Coroutine[Any, Any, R]], /) -> Task[P, R]: ...

    @overload
    def __call__[**P, R](self, function: Callable[P, R], /) -> Task[P, R]: ...


@contextlib.contextmanager
def _final_if_not_retried(job: Job) -> Iterator[None]:
    """A job with `lease=0` never runs again, so hooks and the log see its failure as final."""
    try:
        yield
    except Exception as error:
        if isinstance(error, GiveUp) or not is_at_most_once(job):
            raise
        raise GiveUp(headline(error)) from error
