"""Runs Django's tasks in a worker, and records how their attempts end."""

import math
import time
import traceback
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from typing import Any
from weakref import WeakKeyDictionary

from django.db import close_old_connections, reset_queries
from django.tasks import Task, TaskContext, TaskResult, TaskResultStatus
from django.tasks.base import TaskError
from django.tasks.signals import task_finished, task_started
from django.utils import timezone
from django.utils.json import normalize_json

from .._client import _features
from .._client._options import Default, seconds
from .._connection._pool import process_name
from .._connection._protocol import Call
from .._core import Core
from .._results import LONGEST_RESULT
from .._tasks import _rules, _successors
from .._tasks._capture import Hooked
from .._tasks._rules import TaskRules
from .._tasks._task_options import for_declare, warn
from .._work import GiveUp, NeedsNewerWorker, TryAgain, log
from ..cancellation import Cancellation
from ..errors import AccessDenied, DisqueError
from ..jobs import Job
from . import _arguments, _records
from ._concurrency import concurrency_of
from ._coroutines import in_shared_loop
from ._settings import SPARE_DELIVERIES, Options, own_options, retry_rule_of

#: Seconds for which the record of an unfinished task without a `ttl` is kept.
UNFINISHED_RECORD_TTL = 30 * 86_400
#: In `worker_ids`, for an attempt whose worker could not record itself.
UNKNOWN_WORKER = "unknown"


@dataclass
class Attempt:
    #: Set once the task has started.
    result: TaskResult | None = None
    #: Whether the task has returned a value that cannot be stored. It must not run again for that.
    has_bad_result: bool = False
    #: Whether an earlier state is on record, which the final one makes obsolete.
    has_record: bool = False
    #: Failures that the server has counted, and whose record could not be stored.
    unrecorded: int = 0
    #: The attempts that the job or its queue's policy states, once the attempt has failed.
    stated_limit: float | None = None
    #: The result as it was stored after the attempt's failure.
    recorded: TaskResult | None = None


#: A job is not hashable, so its cancellation signal stands for it.
_attempts: WeakKeyDictionary[Cancellation, Attempt] = WeakKeyDictionary()


class Runner(TaskRules):
    """Runs Django's tasks in a worker, and records their results.

    The handler stores nothing. What it returns or raises is recorded only if the worker accepts it as the outcome. So a
    thread that runs on after its time limit cannot change the result.
    """

    records_results = True

    def __init__(self, sender: type, alias: str, settings: Options, records: _records.Records) -> None:
        stated = {name: value for name, value in settings.job_options().items() if not isinstance(value, Default)}
        # A lease of 0 would limit the attempts of the tasks that have a lease of their own.
        stated |= {} if settings.lease else {"retry": None}
        # Only a worker can send `task_finished` for a callback whose batch has failed.
        super().__init__(for_declare(stated, has_failure_hook=True))
        self._sender = sender
        self._alias = alias
        self._settings = settings
        self._records = records
        #: The queues for which the worker has a `concurrency`. `None` without a worker.
        self.limited_queues: Collection[str] | None = None

    def handle(self, job: Job) -> str | None:
        reset_queries()
        close_old_connections()
        try:
            return self.run(job)
        finally:
            close_old_connections()

    def run(self, job: Job) -> str | None:
        """Return the final state, which becomes the job's result."""
        result = self._load(job)
        if result.status == TaskResultStatus.SUCCESSFUL:
            return None  # Only its acknowledgement was lost.
        if result.status == TaskResultStatus.FAILED:
            raise GiveUp("it has failed before")
        try:
            _arguments.check(result.task, result.args, result.kwargs)
            args, kwargs = _arguments.convert("load", result.task, result.args, result.kwargs)
        except TypeError as error:
            raise NeedsNewerWorker(f"the arguments do not fit {result.task.module_path}: {error}") from None
        if concurrency_of(result.task) and self.limited_queues is not None and job.queue not in self.limited_queues:
            advice = "define it in an app's tasks.py, and enqueue it to its own queue"
            warn(result.task.module_path, f"its concurrency does not apply in the queue {job.queue}: {advice}")
        self._begin(result, process_name())
        self._attempt(job).result = result
        task_started.send(self._sender, task_result=result)
        returned = _call(result, args, kwargs)
        try:
            _refuse_successors(returned)
            value = normalize_json(_arguments.conversion(result.task.func).dump_result(returned))
            _records.update(result, _return_value=value, finished_at=timezone.now(), status=TaskResultStatus.SUCCESSFUL)
            data = _records.encode(result)
        except Exception:
            _records.update(result, _return_value=None)
            self._attempt(job).has_bad_result = True
            _refuse_successors(returned, may_consume=True)
            raise
        return data if len(data) <= LONGEST_RESULT else None

    def time_limit(self, job: Job) -> float | None:
        # The handler reports a body or a module that is broken.
        with suppress(Exception):
            limit = own_options(_records.find_task(_records.fields_of(job.body)["task"])).get("time_limit")
            return None if limit is None else seconds(limit)
        return None

    def gives_up(self, job: Job, error: BaseException) -> bool:
        attempt = self._attempt(job)
        return attempt.has_bad_result or bool(attempt.result and retry_rule_of(attempt.result.task).gives_up(error))

    def on_failure(self, core: Core, job: Job, error: BaseException, *, is_final: bool) -> Call[bool]:
        """Only errors count against `attempts`, so the server's limit alone does not decide."""
        if "max-deliveries" in (shown := (yield from _rules.show(core, job))):
            self._attempt(job).stated_limit = int(shown["max-deliveries"]) - SPARE_DELIVERIES
        elif (limit := (yield from _features.configured_number(core, job.queue, "max-deliveries"))) is not None:
            self._attempt(job).stated_limit = limit or math.inf
        return bool((yield "call", lambda: self.record_failure(job, error, is_final=is_final)))

    def on_refused_retry(self, job: Job, error: BaseException) -> Call[None]:
        if (result := self._attempt(job).recorded) is None:
            yield "call", lambda: self.record_failure(job, error, is_final=True)
            return
        if not _is_listed(error):
            result.errors.append(task_error(error))
        yield "call", lambda: self._store_failure(job, result, error, is_final=True)

    def may_succeed(self, core: Core, job: Job) -> Call[bool]:
        # A late acknowledgement would turn a task that has failed into a success.
        if job.cancellation.reason in ("cancelled", "lease-lost"):
            [end] = yield from core.wait([job.id], 0.001)
            if end.state == "done":
                return False
        result = self._attempt(job).result
        if result and len(_records.encode(result)) > LONGEST_RESULT:
            yield "call", lambda: self.store(result)
            self._attempt(job).has_record = False
        return True

    def on_success(self, job: Job) -> Call[None]:
        yield "call", lambda: self.announce_success(job)

    def announce_success(self, job: Job) -> None:
        attempt = self._attempt(job)
        if attempt.result:
            self._announce(attempt.result)
        if attempt.result and attempt.has_record:
            with suppress(DisqueError):  # It expires anyway.
                self._records.delete(job.id)

    def record_failure(self, job: Job, error: BaseException, *, is_final: bool) -> bool:
        """Return whether the task has failed for good."""
        attempt = self._attempt(job)
        if isinstance(error, TryAgain) and not (attempt.result or is_final):
            return False
        if (running := attempt.result) is not None:
            # The task's thread may still be running, and changing its own copy.
            result = _records.decode(_records.fields_of(_records.encode(running).encode()), job.id, self._alias)
        else:
            try:
                result = self._load(job)
            except GiveUp, NeedsNewerWorker:
                return is_final
            if result.is_finished:
                return bool(result.status == TaskResultStatus.FAILED)
            if not isinstance(error, GiveUp):
                self._begin(result, UNKNOWN_WORKER)
        if is_final or _is_listed(error):
            result.errors.append(task_error(error))
            limit: float = self._settings.of(result.task).attempts
            if isinstance(limit, Default) and attempt.stated_limit is not None:
                limit = attempt.stated_limit
            is_final |= len(result.errors) + attempt.unrecorded >= limit
        self._store_failure(job, result, error, is_final=is_final)
        return is_final

    def _store_failure(self, job: Job, result: TaskResult, error: BaseException, *, is_final: bool) -> None:
        self._attempt(job).recorded = result
        status = TaskResultStatus.FAILED if is_final else TaskResultStatus.READY
        _records.update(result, status=status, finished_at=timezone.now() if is_final else None, _return_value=None)
        self.store(result)
        if is_final:
            frames = error.__traceback__
            try:
                raise error  # Receivers read it from `sys.exc_info`.
            except BaseException:
                self._announce(result)
            error.__traceback__ = frames  # This frame would form a cycle with the error, and keep the task's variables.

    def store(self, result: TaskResult) -> None:
        """The job matters more than its record, so a failure is only logged."""
        settings = self._settings.of(result.task)
        ttl = float(seconds(settings.result_ttl))
        if not result.is_finished:
            run_after = result.task.run_after
            ttl += seconds(settings.ttl or UNFINISHED_RECORD_TTL)
            ttl += max(0, run_after.timestamp() - time.time()) if run_after else 0
        try:
            self._records.put(result, ttl)
        except DisqueError as error:
            log.warning("the state %s of task %s was not stored: %s", result.status, result.id, error)

    def _attempt(self, job: Job) -> Attempt:
        return _attempts.setdefault(job.cancellation, Attempt())

    def _load(self, job: Job) -> TaskResult:
        attempt = self._attempt(job)
        try:
            record = self._records.get(job.id) if job._turn > 1 else None
        except AccessDenied:  # The job's own counters then limit its attempts.
            record = None
        try:
            fields = _records.fields_of(record or job.body)
            path = fields["task"]
        except (KeyError, TypeError, ValueError) as error:
            raise GiveUp(f"the body is not that of a Django task: {error!r}") from None
        try:
            result = _records.decode(fields, job.id, self._alias)
        except Exception as error:  # Its module may be missing, or broken in this version.
            raise NeedsNewerWorker(f"the task {path} cannot be loaded: {type(error).__name__}: {error}") from None
        attempt.has_record, attempt.unrecorded = record is not None, 0 if record else job.nacks
        missing = job.failures - len(result.worker_ids)
        result.worker_ids.extend([UNKNOWN_WORKER] * missing)
        return result

    def _begin(self, result: TaskResult, worker: str) -> None:
        now = timezone.now()
        _records.update(result, started_at=result.started_at or now, last_attempted_at=now)
        _records.update(result, status=TaskResultStatus.RUNNING, enqueued_at=result.enqueued_at or now)
        result.worker_ids.append(worker)

    def _announce(self, result: TaskResult) -> None:
        _records.update(result, _return_value=_arguments.conversion(result.task.func).load_result(result._return_value))
        task_finished.send_robust(self._sender, task_result=result)


class CapturedTask:
    """Runs a task for `disque.testing.capture`, where the test owns the database connection."""

    _worker: Hooked | None = None

    def __init__(self, task: Task, runner: Runner) -> None:
        self._task = task
        self._runner = runner

    @property
    def function(self) -> Callable[..., Any]:
        function: Callable[..., Any] = self._task.func
        return function

    def _named_arguments(self, job: Job) -> dict[str, Any]:
        fields = _records.fields_of(job.body)
        args, kwargs = _arguments.convert("load", self._task, fields["args"], fields["kwargs"])
        if (bound := _arguments.bind(self._task, args, kwargs)) is None:
            return {"args": args, **kwargs}
        return dict(list(bound.arguments.items())[self._task.takes_context :])

    def _final_failure(self, job: Job, error: BaseException) -> None:
        """Django has the signal `task_finished` instead."""

    def _run(self, job: Job) -> object:
        try:
            data = self._runner.run(job)
        except Exception as error:
            self._runner.record_failure(job, error, is_final=True)
            raise
        if data is None and (result := self._runner._attempt(job).result):
            data = _records.encode(result)
        self._runner.announce_success(job)
        return data


def backend_of(job: Job) -> str:
    """The alias of the backend that is running the job."""
    if (result := _attempts.get(job.cancellation, Attempt()).result) is None:
        raise LookupError("this is no Django task")
    return str(result.backend)


def _refuse_successors(returned: object, *, may_consume: bool = False) -> None:
    if _successors.has_successor(returned, may_consume=may_consume):
        raise GiveUp(
            "a Django task has no successors: enqueue them, and use disque.django.after to wait for them"
        ) from None


def _is_listed(error: BaseException) -> bool:
    """Whether a result lists this error even if the task is retried."""
    return _rules.is_counted(error) and not isinstance(error, TryAgain)


def task_error(error: BaseException) -> TaskError:
    path = f"{type(error).__module__}.{type(error).__qualname__}"
    return TaskError(exception_class_path=path, traceback="".join(traceback.format_exception(error)))


def _call(result: TaskResult, args: list[Any], kwargs: dict[str, Any]) -> object:
    context = [TaskContext(task_result=result)] if result.task.takes_context else []
    try:
        with in_shared_loop(result.task.func):
            return result.task.call(*context, *args, **kwargs)
    except TypeError as error:
        # A decorator has passed on arguments that its function does not take.
        if _arguments.bind(result.task, args, kwargs) is None and f"{result.task.func.__qualname__}()" in str(error):
            raise NeedsNewerWorker(f"the arguments do not fit {result.task.module_path}: {error}") from None
        raise
