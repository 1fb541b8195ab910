"""Functions that run as jobs, with their arguments and results as JSON."""

from __future__ import annotations

import asyncio
import contextlib
import copy
import functools
import inspect
from collections.abc import Callable, Coroutine, Iterator
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, Protocol, TypeVar, overload

from . import _task_options
from ._conversion import Conversion
from ._options import JobOptions
from ._producer import Producer
from ._results import Then, exact_json
from ._task_options import DEFAULTS, TaskOptions
from ._work import GiveUp, is_at_most_once, log
from .handles import TaskHandle
from .jobs import Job

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = ["Task", "TaskHandle"]

P = ParamSpec("P")
R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)


class Task(Generic[P, R_co]):
    """What `@worker.task` makes of a function. A job's body is a JSON object with the arguments by name."""

    def __init__(self, function: Callable[P, Any], queue: str, producer: Producer, options: TaskOptions) -> None:
        functools.update_wrapper(self, function)
        self.function = function
        self.queue = queue
        self._declared = _task_options.normalize(queue, options)
        self.options: JobOptions = _task_options.merge(DEFAULTS, self._declared)
        self._producer = producer
        self._conversion = Conversion(function)
        self._signature = self._conversion.signature

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> Any:
        """Run the function here and now."""
        return self.function(*args, **kwargs)

    def using(self, **options: Unpack[TaskOptions]) -> Task[P, R_co]:
        """The same task with other options of `Disque.add`, such as `delay` or `at`."""
        task = copy.copy(self)
        task.options = _task_options.merge(self.options, _task_options.normalize(self.queue, options))
        return task

    def enqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> TaskHandle[R_co]:
        return self.handle(self._producer.add(self.queue, self._body(args, kwargs), self._add_options()))

    async def aenqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> TaskHandle[R_co]:
        body = self._body(args, kwargs)
        return self.handle(await self._producer.aadd(self.queue, body, self._add_options()))

    def successor(self, /, *args: P.args, **kwargs: P.kwargs) -> Then:
        """For a task or handler to return: this task is enqueued as that job is acknowledged."""
        then = Then(self.queue, self._body(args, kwargs), **self._add_options())
        then._is_task = True
        return then

    def handle(self, id: str) -> TaskHandle[R_co]:
        load = functools.partial(self._conversion.result, "load")
        return TaskHandle(self._producer, id, is_kept=bool(self.options.get("keep")), queue=self.queue, load=load)

    def _add_options(self) -> dict[str, Any]:
        return _task_options.for_add(self.options, self._declared)

    def _body(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> str:
        arguments = self._conversion.arguments("dump", self._signature.bind(*args, **kwargs).arguments)
        try:
            return exact_json(arguments)
        except (TypeError, ValueError) as error:
            rule = "must be JSON, or be annotated with a type that pydantic supports"
            raise TypeError(f"the arguments of the task {self.queue} {rule}: {error}") from None

    def _arguments(self, job: Job) -> inspect.BoundArguments:
        try:
            named = job.json()
            if not isinstance(named, dict):
                raise TypeError("it is not a JSON object")
            if unknown := named.keys() - self._signature.parameters.keys():
                raise TypeError(f"unexpected argument {min(unknown)!r}")
            named = self._conversion.arguments("load", named)
            given = inspect.BoundArguments(self._signature, named)  # type: ignore[arg-type, unused-ignore]
            given.apply_defaults()
            return self._signature.bind(*given.args, **given.kwargs)
        except (TypeError, ValueError) as error:
            raise GiveUp(f"the body does not fit the task {self.queue}: {error}") from None

    def _run(self, job: Job) -> object:
        """The handler in a thread worker."""
        arguments = self._arguments(job)
        with _final_if_not_retried(job):
            returned = self.function(*arguments.args, **arguments.kwargs)
        return self._finish(job, returned) if inspect.isawaitable(returned) else self._encode(job, returned)

    async def _run_async(self, job: Job) -> object:
        """The handler in an asyncio worker, whose event loop a plain function would block."""
        is_async = inspect.iscoroutinefunction(self.function)
        return self._run(job) if is_async else await asyncio.to_thread(self._run, job)

    async def _finish(self, job: Job, returned: object) -> object:
        with _final_if_not_retried(job):
            while inspect.isawaitable(returned):
                returned = await returned
        return self._encode(job, returned)

    def _encode(self, job: Job, returned: object) -> object:
        if inspect.isgenerator(returned) or inspect.isasyncgen(returned):
            return returned  # The worker refuses it.
        try:
            value = returned.result if isinstance(returned, Then) else returned
            result = exact_json(self._conversion.result("dump", value))
        except (TypeError, ValueError) as error:
            # The function has done its work, so the job must not run again.
            log.error("the result of job %s of %s is discarded: %s", job.id, job.queue, error)
            result = None
        if not isinstance(returned, Then):
            return result
        then = copy.copy(returned)
        then.result = result
        return then


class TaskDecorator(Protocol):
    @overload
    def __call__(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> Task[P, R]: ...

    @overload
    def __call__(self, function: Callable[P, R], /) -> Task[P, R]: ...


@contextlib.contextmanager
def _final_if_not_retried(job: Job) -> Iterator[None]:
    """A job with `retry=0` never runs again, so hooks and the log see its failure as final."""
    try:
        yield
    except Exception as error:
        if isinstance(error, GiveUp) or not is_at_most_once(job):
            raise
        raise GiveUp(f"{type(error).__name__}: {error}") from error
