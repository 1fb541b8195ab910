"""Enqueues Django's tasks as jobs, runs them, and keeps their results. A result's ID is that of its job."""

from __future__ import annotations

import functools
import time
import traceback
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.db import close_old_connections, reset_queries
from django.tasks import Task, TaskContext, TaskResult, TaskResultStatus
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.base import TaskError
from django.tasks.exceptions import TaskResultDoesNotExist
from django.tasks.signals import task_enqueued, task_finished, task_started
from django.utils import timezone
from django.utils.json import normalize_json

from .. import _ids
from .._nodes import Tls
from .._options import Duration, option_words, seconds
from .._pool import process_name
from .._rules import TaskRules
from .._work import GiveUp, TryAgain, log
from ..cancellation import JobAborted
from ..client import Disque
from ..errors import BadJobId, DisqueError, JobFailed, Refused
from ..jobs import Job
from ..worker import Worker
from . import _records

#: Deliveries beyond `attempts`, for workers that die during a task.
SPARE_DELIVERIES = 4


@dataclass(frozen=True)
class Options:
    """The backend's `OPTIONS`."""

    url: str = "localhost:7711"
    tls: Tls | None = None
    queue_prefix: str = ""
    #: How often a task may raise before it has failed.
    attempts: int = 1
    backoff: tuple[Duration, Duration] | Duration | str | None = None
    #: After this time, the tasks of a dead worker go to another.
    retry: Duration = 60
    ttl: Duration = timedelta(days=30)
    result_ttl: Duration = timedelta(days=1)


@functools.cache
def _client(url: str, tls: Tls | None) -> Disque:
    """Django makes a backend for each thread."""
    return Disque(url, tls=tls)


class DisqueBackend(BaseTaskBackend):  # type: ignore[misc]
    supports_async_task = True
    supports_defer = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: Mapping[str, Any]) -> None:
        super().__init__(alias, params)
        try:
            given = {name: value for name, value in self.options.items() if value is not None}
            self._settings = settings = Options(**given)
            option_words(backoff=settings.backoff, retry=settings.retry, ttl=settings.ttl, keep=settings.result_ttl)
            if settings.attempts < 1:
                raise ValueError("attempts must be at least 1")
            self.disque = _client(settings.url, settings.tls)
        except (TypeError, ValueError) as error:
            raise ImproperlyConfigured(f"the OPTIONS of the task backend {alias!r} are invalid: {error}") from None
        self._records = _records.Records(self.disque, f"{settings.queue_prefix}django.results")

    def enqueue(self, task: Task, args: Any, kwargs: Any) -> TaskResult:
        self.validate_task(task)
        settings = self._settings
        result = TaskResult(
            task=task,
            id="",
            status=TaskResultStatus.READY,
            enqueued_at=timezone.now(),
            started_at=None,
            last_attempted_at=None,
            finished_at=None,
            args=args,
            kwargs=kwargs,
            backend=self.alias,
            errors=[],
            worker_ids=[],
        )
        id = self.disque.add(
            settings.queue_prefix + task.queue_name,
            _records.encode(result),
            at=task.run_after and task.run_after.astimezone(),
            priority=int(task.priority) or None,
            retry=settings.retry,
            ttl=settings.ttl,
            keep=settings.result_ttl,
            backoff=settings.backoff,
            max_deliveries=settings.attempts + SPARE_DELIVERIES,
        )
        _records.update(result, id=_ids.url_safe(id))
        # A worker may have written a later state already.
        self._store(result, replace=False)
        task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> TaskResult:
        result = self._load(result_id)
        if result.is_finished:
            return result
        try:
            [end] = self.disque.wait(result_id, timeout=0.001)
        except BadJobId:
            raise TaskResultDoesNotExist(result_id) from None
        if end.state != "done" or (result := self._load(result_id)).is_finished:
            return result
        # No worker has recorded the end: the job was cancelled, has expired, or has killed its workers.
        if end.reason in ("acknowledged", "distributed"):
            _records.update(result, status=TaskResultStatus.SUCCESSFUL)
            if end.result is not None:
                result = _records.decode(end.result, result_id, self.alias)
        else:
            result.errors.append(_task_error(JobFailed(result_id, end.reason)))
            _records.update(result, status=TaskResultStatus.FAILED)
        return result

    def worker(self, queues: Iterable[str] = (), **options: Any) -> Worker:
        """A worker for these queues, or for all of `QUEUES`. `options` are those of `disque.Worker`."""
        names = list(queues) or sorted(self.queues)
        if not names:
            raise ValueError("name the queues, since the backend's QUEUES is empty")
        if unknown := self.queues and set(names) - self.queues:
            raise ValueError(f"the queue {min(unknown)!r} is not in the backend's QUEUES")
        worker = Worker(self._settings.url, tls=self._settings.tls, **options)
        prefixed = [self._settings.queue_prefix + name for name in names]
        worker.on(*prefixed)(self._handle)
        worker._rules.update(dict.fromkeys(prefixed, TaskRules({})))
        if not list(queues):
            worker._turns.update(dict.fromkeys(prefixed, 0))  # QUEUES has no order, so they take turns.
        return worker

    def _load(self, id: str) -> TaskResult:
        try:
            data = self._records.get(str(id))
        except Refused as error:
            if error.code != "ERR":
                raise
            data = None  # It is too long or too short for a key.
        if data is None:
            raise TaskResultDoesNotExist(id)
        return _records.decode(data, id, self.alias)

    def _store(self, result: TaskResult, *, replace: bool = True) -> bool:
        """The job matters more than its record, so a failure is only logged."""
        ttl = seconds(self._settings.result_ttl)
        if not result.is_finished:
            run_after = result.task.run_after
            ttl += seconds(self._settings.ttl) + (max(0, run_after.timestamp() - time.time()) if run_after else 0)
        try:
            self._records.put(result, ttl, replace=replace)
        except DisqueError as error:
            log.warning("the state %s of task %s was not stored: %s", result.status, result.id, error)
            return False
        return True

    def _handle(self, job: Job) -> str | None:
        # An unknown task is retried, since a worker with newer code may know it.
        earlier = self._records.get(job.id) if job.attempt > 1 else None
        result = _records.decode(earlier or job.body, job.id, self.alias)
        if result.status == TaskResultStatus.SUCCESSFUL:
            return None  # Only its acknowledgement was lost.
        now = timezone.now()
        _records.update(result, started_at=result.started_at or now, last_attempted_at=now)
        _records.update(result, status=TaskResultStatus.RUNNING)
        result.worker_ids.append(process_name())
        self._store(result)
        reset_queries()
        close_old_connections()
        try:
            return self._run(job, result)
        finally:
            close_old_connections()

    def _run(self, job: Job, result: TaskResult) -> str | None:
        context = [TaskContext(task_result=result)] if result.task.takes_context else []
        try:
            task_started.send(type(self), task_result=result)
            value = normalize_json(result.task.call(*context, *result.args, **result.kwargs))
        except BaseException as error:
            is_failure = not isinstance(error, (TryAgain, JobAborted))
            if is_failure:
                result.errors.append(_task_error(error))
            if not (isinstance(error, GiveUp) or len(result.errors) >= self._settings.attempts and is_failure):
                _records.update(result, status=TaskResultStatus.READY)
                if job.cancellation.reason is None:  # Otherwise another worker may have written a later state.
                    self._store(result)
                raise
            self._finish(result, TaskResultStatus.FAILED)
            if isinstance(error, GiveUp):
                raise
            raise GiveUp(f"{type(error).__name__}: {error}") from error
        _records.update(result, _return_value=value)
        # If the record was not stored, it travels with the acknowledgement, which is sent until it arrives.
        return None if self._finish(result, TaskResultStatus.SUCCESSFUL) else _records.encode(result)

    def _finish(self, result: TaskResult, status: TaskResultStatus) -> bool:
        _records.update(result, status=status, finished_at=timezone.now())
        is_stored = self._store(result)
        task_finished.send_robust(type(self), task_result=result)
        return is_stored


def _task_error(error: BaseException) -> TaskError:
    path = f"{type(error).__module__}.{type(error).__qualname__}"
    return TaskError(exception_class_path=path, traceback="".join(traceback.format_exception(error)))
