"""Enqueues Django's tasks as jobs, and reads their results. A result's ID is that of its job."""

import functools
from collections.abc import Iterable, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from django.conf import settings as django_settings
from django.core.exceptions import ImproperlyConfigured
from django.tasks import Task, TaskResult, TaskResultStatus
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.exceptions import TaskResultDoesNotExist
from django.tasks.signals import task_enqueued
from django.utils import timezone
from django.utils.module_loading import autodiscover_modules

from .. import _markers
from .._client import _ids, _resending, _status
from .._client._options import seconds
from .._client._status import Snapshot
from .._nodes import Tls
from .._tasks import _batches, _capture
from .._tasks._batches import Batch
from .._tasks._periodic import Periodic
from .._tasks._producer import Producer, deadline
from .._tasks._task_options import MARKER
from ..client import Disque
from ..errors import JobFailed
from ..handles import TaskHandle, TaskStatus
from ..worker import Worker
from . import _arguments, _concurrency, _records, _transactions, _unnamed, signals
from ._runner import UNKNOWN_WORKER, CapturedTask, Runner, task_error
from ._settings import Options, hide_secrets

#: The periodic tasks that the application has declared, by the alias of their backend.
schedules: dict[str, dict[str, Periodic]] = {}


@functools.cache
def _client(nodes: str | tuple[str, ...], tls: Tls | None) -> Disque:
    """Django makes a backend for each thread."""
    return Disque(nodes, tls=tls)


class DisqueBackend(BaseTaskBackend):  # type: ignore[misc]
    supports_async_task = True
    supports_defer = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: Mapping[str, Any]) -> None:
        hide_secrets(params)
        super().__init__(alias, params)
        try:
            self._settings = settings = Options.parse(alias, self.options)
            self.disque = _client(settings.nodes(), settings.tls)
        except (TypeError, ValueError) as error:
            raise ImproperlyConfigured(f"the OPTIONS of the task backend {alias!r} are invalid: {error}") from None
        self._producer = Producer(lambda: self.disque)
        self._records = _records.Records(self.disque, f"{settings.queue_prefix}django.results")
        self._runner = Runner(type(self), alias, settings, self._records)

    def enqueue(self, task: Task, args: Any, kwargs: Any) -> TaskResult:
        return self._enqueue(task, args, kwargs, None)

    def get_result(self, result_id: str) -> TaskResult:
        if not _ids.is_id(id := str(result_id)):
            raise TaskResultDoesNotExist(result_id)
        _transactions.refuse_polling(id)
        with deadline(self._settings.enqueue_timeout):
            job = self._look(id)
            data = job.result or self._records.get(job.redriven_as or id) or job.body
        if not (data or job.key) and job.state != "unknown":
            return _apply(job, _unnamed.result(self, result_id))
        data = data or _resending.label_of(job.key or "").encode()
        try:
            result = _records.decode(_records.fields_of(data), result_id, self.alias)
        except AttributeError, KeyError, TypeError, ValueError:
            raise TaskResultDoesNotExist(result_id) from None  # The job is not a Django task.
        if not result.is_finished:
            if job.state == "unknown":
                raise TaskResultDoesNotExist(result_id)
            _apply(job, result)
        _records.update(result, _return_value=_arguments.conversion(result.task.func).load_result(result._return_value))
        return result

    def status(self, result_id: str) -> TaskStatus:
        """The state of the task's job, with its progress, which a `TaskResult` lacks."""
        _transactions.refuse_polling(result_id)
        return self._handle(result_id).status()

    def cancel(self, result_id: str, *, discard: bool = False) -> bool:
        """End the task as `FAILED`. If it is running, `disque.current_job().cancellation` tells it so.

        `TaskHandle.cancel` explains `discard` and what is returned.
        """
        return self._handle(result_id).cancel(discard=discard)

    def worker(self, queues: Iterable[str] = (), **options: Any) -> Worker:
        """A worker for these queues, or for all of `QUEUES`. `options` are those of `disque.Worker`."""
        queues, settings = list(queues), self._settings
        names = queues or sorted(self.queues)
        if not names:
            raise ValueError("name the queues, since the backend's QUEUES is empty")
        if unknown := self.queues and set(names) - self.queues:
            raise ValueError(f"the queue {min(unknown)!r} is not in the backend's QUEUES")
        if options.get("time_limit") is None and settings.time_limit is not None:
            options["time_limit"] = seconds(settings.time_limit)
        worker = Worker(settings.nodes(), tls=settings.tls, **{"deploy_window": settings.deploy_window, **options})
        prefixed = [settings.queue_prefix + name for name in names]
        worker.on(*prefixed)(self._runner.handle)
        worker._rules.update(dict.fromkeys(prefixed, self._runner))
        worker._schedules = schedules.setdefault(self.alias, {})
        worker.on_start(lambda: signals.worker_started.send(type(self), backend=self))
        worker.on_stop(lambda: signals.worker_stopped.send_robust(type(self), backend=self))
        # Periodic tasks are declared there, and a worker that lacked them would delete their schedules.
        autodiscover_modules("tasks")
        for name, limit in _concurrency.by_queue(self.alias, names).items():
            worker._concurrency[settings.queue_prefix + name] = limit
        self._runner.limited_queues = worker._concurrency
        if not queues:
            worker._taking_turns.update(prefixed)  # QUEUES has no order, so they take turns.
        return worker

    def _enqueue(self, task: Task, args: Any, kwargs: Any, batch: Batch | None) -> TaskResult:
        result = self._new_result(task, args, kwargs, timezone.now())
        body = _records.encode(result)
        # The body needs the markers in the arguments, and the application must not see them.
        if _arguments.conversion(task.func).has_fields:
            args, kwargs = _markers.loads_plain(_markers.dumps([result.args, result.kwargs]).encode())
            _records.update(result, args=args, kwargs=kwargs)
        job = CapturedTask(task, self._runner), self._queue(task), _batches.wrap(batch, body)
        options = _batches.hold(batch, self._job_options(task))

        def announce() -> None:
            task_enqueued.send(type(self), task_result=result)

        if self._settings.enqueue_on_commit and _transactions.open_transactions():
            with deadline(options["timeout"]):
                prepared = self._producer.prepare(*job, options)
            _records.update(result, id=prepared.id)
            _transactions.follow_transactions(prepared, announce)
            return result
        with deadline(options["timeout"]):
            _records.update(result, id=self._producer.add(*job, options, _records.summary(body)))
        announce()
        return self.get_result(result.id) if _capture.active and _capture.active._eager else result

    def _new_result(self, task: Task, args: Any, kwargs: Any, enqueued_at: datetime | None) -> TaskResult:
        self.validate_task(task)
        _arguments.check(task, args, kwargs)
        args, kwargs = _arguments.convert("dump", task, args, kwargs)
        return TaskResult(
            task=task,
            id="",
            status=TaskResultStatus.READY,
            enqueued_at=enqueued_at,
            started_at=None,
            last_attempted_at=None,
            finished_at=None,
            args=args,
            kwargs=kwargs,
            backend=self.alias,
            errors=[],
            worker_ids=[],
        )

    def _handle(self, result_id: str) -> TaskHandle[Any]:
        return TaskHandle(self._producer, result_id, is_kept=True, timeout=self._settings.enqueue_timeout)

    def _queue(self, task: Task) -> str:
        return f"{self._settings.queue_prefix}{task.queue_name}"

    def _job_options(self, task: Task) -> dict[str, Any]:
        settings = self._settings.of(task)
        return {
            "timeout": settings.enqueue_timeout,
            "at": task.run_after and task.run_after.astimezone(),
            "priority": int(task.priority) or None,
            "replicate": None if settings.lease else 1,  # The server accepts no more for at-most-once delivery.
            "ttl": settings.ttl,
            **settings.job_options(),
            **MARKER,
        }

    def _look(self, id: str) -> Snapshot:
        if _capture.active:
            return _capture.active._look(id)
        # Django has no status for a task that may exist, and `TaskResultDoesNotExist` would say that it is gone.
        return self.disque._run(_status.look(self.disque._core, id, if_unanswered="waiting"))


def _apply(job: Snapshot, result: TaskResult) -> TaskResult:
    """Bring a result that no worker has finished up to date with its job."""
    if job.state == "running" and result.status != TaskResultStatus.RUNNING:
        started = _time(job.delivered_at) or timezone.now()
        _records.update(result, started_at=result.started_at or started, last_attempted_at=started)
        _records.update(result, status=TaskResultStatus.RUNNING)
        result.worker_ids.append(job.worker or UNKNOWN_WORKER)
    elif job.state == "succeeded":
        if job.reason == "acknowledged":
            raise TaskResultDoesNotExist(
                f"task {result.id} is done, but its return value is lost: "
                "the nodes evicted it because they were short of memory (see maxmemory)"
            )
        _records.update(result, status=TaskResultStatus.SUCCESSFUL, finished_at=_time(job.ended_at))
    elif job.state in ("failed", "cancelled", "expired"):
        error = task_error(JobFailed(result.id, job.reason or "dead"))
        result.errors.append(replace(error, traceback=error.traceback + (job.error or "")))
        _records.update(result, status=TaskResultStatus.FAILED, finished_at=_time(job.ended_at))
    return result


def _time(unix_seconds: float | None) -> datetime | None:
    zone = UTC if django_settings.USE_TZ else None
    return None if unix_seconds is None else datetime.fromtimestamp(unix_seconds, zone)
