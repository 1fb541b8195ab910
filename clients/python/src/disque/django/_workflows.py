"""What `django.tasks` lacks: periodic tasks, and batches with a callback."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Unpack

from asgiref.sync import sync_to_async  # type: ignore[import-not-found, unused-ignore]
from django.conf import settings
from django.tasks import Task, TaskResult, task_backends

from .._tasks import _batches, _periodic
from .._tasks._batches import Member
from .._tasks._periodic import Periodic, Timing
from .._work import current_job
from . import _records
from ._backend import DisqueBackend, schedules
from ._runner import backend_of


def schedule(
    task: Task, *, args: Sequence[object] = (), kwargs: Mapping[str, object] | None = None, **timing: Unpack[Timing]
) -> None:
    """Declare a periodic task, in an app's `tasks` module. See `disque.Worker.schedule`.

    `tz` is Django's `TIME_ZONE` by default. With another backend, as in test settings, this does nothing.
    """
    if not isinstance(task, Task):
        raise TypeError("only a Django task can be scheduled")
    if not isinstance(backend := task.get_backend(), DisqueBackend):
        return
    body = _records.encode(backend._new_result(task, args, kwargs or {}, None))
    timing["name"] = f"{task.module_path}:{name}" if (name := timing.get("name")) else task.module_path
    timing["tz"] = timing.get("tz") or settings.TIME_ZONE
    periodic = Periodic(backend._queue(task), body, backend._job_options(task), **timing)
    _periodic.declare(schedules.setdefault(backend.alias, {}), periodic)


class Callback:
    """A task that runs after a batch. Enqueue it as any other."""

    def __init__(self, task: Task, batch: list[TaskResult], *, only_if_succeeded: bool) -> None:
        self._task = task
        members = [Member(each.task.queue_name, each.id) for each in batch]
        self._batch = _batches.extend(None, members, only_if_succeeded=only_if_succeeded)

    def enqueue(self, /, *args: Any, **kwargs: Any) -> TaskResult:
        return self._task.get_backend()._enqueue(self._task, args, kwargs, self._batch)

    async def aenqueue(self, /, *args: Any, **kwargs: Any) -> TaskResult:
        return await sync_to_async(self.enqueue)(*args, **kwargs)


def after(batch: Iterable[TaskResult], task: Task, *, only_if_succeeded: bool = True) -> Callback:
    """Make `task` the callback of a batch: it runs once all these tasks have succeeded.

    It fails if one of them has not, or if its result is gone. With `only_if_succeeded=False`, it runs however they end.
    """
    results = list(batch)
    if not isinstance(task, Task) or not all(isinstance(result, TaskResult) for result in results):
        raise TypeError("after takes a list of the results that enqueue returns, and a task")
    if not isinstance(task.get_backend(), DisqueBackend) or any(each.backend != task.backend for each in results):
        raise ValueError("a batch and its callback must use one backend, which is disque.django.DisqueBackend")
    return Callback(task, results, only_if_succeeded=only_if_succeeded)


def current_batch() -> list[TaskResult]:
    """In a task that was enqueued with `after`, the results of its batch, in order. In any other task, none."""
    job = current_job()
    backend = task_backends[backend_of(job)]
    return [backend.get_result(member.id) for member in _batches.unwrap(job.body)[0]]
