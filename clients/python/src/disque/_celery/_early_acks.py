"""Makes a dead letter of each task without `acks_late` that is interrupted. Celery itself loses such a task."""

import functools
from collections.abc import Callable
from typing import Any

from billiard.einfo import ExceptionWithTraceback  # type: ignore[import-not-found, import-untyped, unused-ignore]
from celery.exceptions import Terminated, WorkerLostError
from celery.worker import strategy
from celery.worker.consumer import Consumer
from celery.worker.request import Request

from ._started import StartedTasks

PROCESS_LOST = "WorkerLostError: the process ended while it ran the task, which has no acks_late"
SHUT_DOWN = "Terminated: a shutdown has interrupted the task, which has no acks_late"
#: The events with which Celery reports that it has dealt with a task, even if the task's process was lost.
_FINAL_EVENTS = ("task-succeeded", "task-retried", "task-revoked")


class HeldRequest(Request):  # type: ignore[misc, unused-ignore]
    """Reports the start and the end of a task without `acks_late` to its channel. It precedes the task's own class."""

    #: Set while the channel holds the job for this request.
    _holder: StartedTasks | None = None
    #: Set once the job is dead-lettered.
    _former_holder: StartedTasks | None = None

    def acknowledge(self) -> None:
        is_start = self.time_start and not (self.acknowledged or self.task.acks_late)
        if is_start and (holder := _holder_of(self.message)):
            self._holder = holder
            holder.begin(self.message.delivery_tag, self)
        super().acknowledge()

    def send_event(self, type: str, **fields: Any) -> None:
        if type in _FINAL_EVENTS:
            self._release_job()
        elif type == "task-cancelled":
            self._release_job(SHUT_DOWN)
        super().send_event(type, **fields)

    def on_success(self, outcome: Any, **options: Any) -> Any:
        match outcome:
            case (0, _, runtime):
                # A task may finish while a shutdown cancels it. A greenlet that was killed reports no runtime.
                if runtime is not None:
                    self._holder = self._holder or self._former_holder
                self._release_job()
        try:
            return super().on_success(outcome, **options)
        finally:
            # Celery passes a failure on to `on_failure`, unless the task has raised an error such as `SystemExit`.
            self._release_job(PROCESS_LOST)

    def on_failure(self, exc_info: Any, *args: Any, **options: Any) -> Any:
        error = exc_info.exception
        error = error.exc if isinstance(error, ExceptionWithTraceback) else error
        if isinstance(error, Terminated):  # A revocation would have released the job already.
            self._release_job(SHUT_DOWN)
        elif not isinstance(error, (WorkerLostError, SystemExit, KeyboardInterrupt)):
            self._release_job()
        try:
            return super().on_failure(exc_info, *args, **options)
        finally:
            self._release_job(PROCESS_LOST)

    def on_timeout(self, soft: bool, timeout: float) -> Any:
        if not soft:
            self._release_job()
        return super().on_timeout(soft, timeout)

    def _release_job(self, dead_reason: str | None = None) -> None:
        """Only the first call has an effect."""
        holder, self._holder = self._holder, None
        if holder:
            self._former_holder = holder if dead_reason else None
            holder.end(self.message.delivery_tag, dead_reason)


@functools.cache
def install() -> None:
    strategy.create_request_cls = _holding_jobs(strategy.create_request_cls)
    Consumer.create_task_handler = _screening_redeliveries(Consumer.create_task_handler)


def _holding_jobs(create_class: Callable[..., type]) -> Callable[..., type]:
    @functools.wraps(create_class)
    def create(*args: Any, **kwargs: Any) -> type:
        base = create_class(*args, **kwargs)
        return type(base.__name__, (HeldRequest, base), {})

    return create


def _screening_redeliveries(create_handler: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(create_handler)
    def create(consumer: Any, *args: Any, **kwargs: Any) -> Callable[[Any], Any]:
        handle = create_handler(consumer, *args, **kwargs)

        def handle_unless_started(message: Any) -> Any:
            if (holder := _holder_of(message)) and message.delivery_info.get("redelivered"):
                task = consumer.app.tasks.get((message.headers or {}).get("task"))
                if not (task and task.acks_late) and not holder.may_run(message.delivery_tag):
                    return message.channel.qos.forget(message.delivery_tag)
            return handle(message)

        return handle_unless_started

    return create


def _holder_of(message: Any) -> StartedTasks | None:
    """The channel may be that of another broker."""
    holder = getattr(message.channel, "started", None)
    return holder if isinstance(holder, StartedTasks) else None
