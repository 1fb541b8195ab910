"""A task whose function gets many jobs at once."""

import functools
import inspect
from collections.abc import Callable, Coroutine, Iterable, Sequence
from typing import Any, Generic, Protocol, TypeVar, Unpack, cast, overload
from uuid import UUID

from .._markers import NO_RESULT
from .._work import GiveUp
from ..handles import TaskHandle
from ..jobs import Job
from ..tasks import _NOT_GIVEN, Task, _running_tasks
from . import _chunks, _handlers, _outcomes
from ._conversion import Direction, UnknownField
from ._items import ItemConversion, fields_of
from ._producer import Keys, Producer
from ._task_options import TaskOptions, UsingOptions
from ._threads import threads

Item = TypeVar("Item")
# It is declared for the same reason as that of `Task`.
R_co = TypeVar("R_co", covariant=True)


class ChunkedTask(Task[[Item], R_co], Generic[Item, R_co]):  # noqa: UP046
    """What `@worker.task(chunk=…)` makes of a function. It is enqueued with one item, and called with a list."""

    _conversion: ItemConversion
    _conversion_class = ItemConversion

    def __init__(self, function: Callable[..., Any], queue: str, producer: Producer, options: TaskOptions) -> None:
        super().__init__(function, queue, producer, options)
        _chunks.check_lease(self.options)

    def __call__(self, items: list[Item], /) -> Any:  # type: ignore[override]
        """Run the function here and now."""
        return self.function(cast(Any, items))

    def using(
        self, *, partition: str | int | UUID = _NOT_GIVEN, **options: Unpack[UsingOptions]
    ) -> ChunkedTask[Item, R_co]:
        """Like `Task.using`. Also raises `ValueError` for a `lease` of 0."""
        task = super().using(partition=partition, **options)
        _chunks.check_lease(task.options)
        return cast("ChunkedTask[Item, R_co]", task)

    def after(self, batch: Iterable[TaskHandle[Any]], *, only_if_succeeded: bool = True) -> ChunkedTask[Item, R_co]:
        """Like `Task.after`. The function gets the handles with `current_batch(job)`."""
        return cast("ChunkedTask[Item, R_co]", super().after(batch, only_if_succeeded=only_if_succeeded))

    def enqueue_many(self, calls: Iterable[Item], *, keys: Keys = None) -> list[TaskHandle[R_co]]:  # type: ignore[override]
        """Like `Task.enqueue_many`, with a job for each item."""
        return super().enqueue_many(((item,) for item in calls), keys=keys)

    async def aenqueue_many(self, calls: Iterable[Item], *, keys: Keys = None) -> list[TaskHandle[R_co]]:  # type: ignore[override]
        """Like `enqueue_many`, for a coroutine."""
        return await super().aenqueue_many(((item,) for item in calls), keys=keys)

    def _dump(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        if len(args) != 1 or kwargs or isinstance(args[0], list):
            advice = "give it one item by position, or give enqueue_many a list"
            raise TypeError(f"the task {self._own_queue} has chunks: {advice}")
        return self._conversion.dump(args[0])

    def _named_arguments(self, job: Job, direction: Direction = "load") -> dict[str, Any]:
        return fields_of(self._item(job, direction))

    def _final_arguments(self, job: Job) -> dict[str, Any]:
        return self._named_arguments(job, "load-known")

    def _item(self, job: Job, direction: Direction) -> Any:
        if (item := self._conversion.load_quickly(job.body)) is not None:
            return item
        fields = self._parse(job)
        try:
            return self._conversion.load(direction, fields)
        except TypeError, ValueError:
            with self._fitting():
                raise

    def _run(self, job: Job) -> object:
        return self._call_with(job, self._without_unknown_fields(job, self._items(job)))

    async def _run_async(self, job: Job) -> object:
        if self._needs_thread:
            return await super()._run_async(job)
        items = self._items(job)
        if any(isinstance(item, UnknownField) for item in items):
            items = await threads.run(functools.partial(self._without_unknown_fields, job, items))
        return self._call_with(job, items)

    def _items(self, stand_in: Job) -> list[Any]:
        """For each job, its item, or the error that keeps it out of the call."""
        items = []
        for job in _chunks.call_of(stand_in).jobs:
            try:
                items.append(self._item(job, "load"))
            except Exception as error:
                items.append(error)
        return items

    def _without_unknown_fields(self, stand_in: Job, items: list[Any]) -> list[Any]:
        """Drop the unknown fields of the items that are not to wait for a newer worker. It blocks meanwhile."""
        for index, job in enumerate(_chunks.call_of(stand_in).jobs):
            if isinstance(items[index], UnknownField):
                try:
                    self._allow_unknown_field(job, items[index])
                    items[index] = self._item(job, "load-known")
                except Exception as error:
                    items[index] = error
        return items

    def _call_with(self, stand_in: Job, items: list[Any]) -> object:
        """Return the encoded result or the error of each included job, or an awaitable of that list."""
        call, fitting = _chunks.call_of(stand_in), []
        for job, item in zip(call.jobs, items, strict=True):
            if isinstance(item, Exception):
                call.misfits[job.id] = item
            else:
                fitting.append(item)
        if not fitting:
            return []
        _running_tasks[stand_in.cancellation] = self
        returned = self.function(cast(Any, fitting))
        return self._finish(stand_in, returned) if inspect.isawaitable(returned) else self._results(stand_in, returned)

    async def _finish(self, job: Job, returned: object) -> object:
        return self._results(job, await _handlers.resolve(returned))

    def _results(self, stand_in: Job, returned: object) -> list[object]:
        jobs = _chunks.call_of(stand_in).included
        if (outcomes := _outcomes.read(self._own_queue, returned, len(jobs))) is None:
            return [f"{NO_RESULT.decode()}its chunk has returned one {type(returned).__name__} for all jobs"] * len(
                jobs
            )
        pairs = zip(jobs, outcomes, strict=True)
        return [each if isinstance(each, BaseException) else self._encode_one(job, each) for job, each in pairs]

    def _encode_one(self, job: Job, returned: object) -> object:
        try:
            return self._encode(job, returned)
        except GiveUp as error:  # It must not fail the other jobs of the chunk.
            return error


class ChunkedTaskDecorator(Protocol):
    @overload
    def __call__[Item](
        self, function: Callable[[list[Item]], Coroutine[Any, Any, None]], /
    ) -> ChunkedTask[Item, None]: ...

    @overload
    def __call__[Item, R](
        self, function: Callable[[list[Item]], Coroutine[Any, Any, Sequence[R | BaseException]]], /
    ) -> ChunkedTask[Item, R]: ...

    @overload
    def __call__[Item](self, function: Callable[[list[Item]], None], /) -> ChunkedTask[Item, None]: ...

    @overload
    def __call__[Item, R](
        self, function: Callable[[list[Item]], Sequence[R | BaseException]], /
    ) -> ChunkedTask[Item, R]: ...

    @overload
    def __call__[Item, R](
        self, function: Callable[[list[Item]], Coroutine[Any, Any, Sequence[R | BaseException] | None]], /
    ) -> ChunkedTask[Item, R | None]: ...

    @overload
    def __call__[Item, R](
        self, function: Callable[[list[Item]], Sequence[R | BaseException] | None], /
    ) -> ChunkedTask[Item, R | None]: ...
