"""A `TaskResult` as JSON, and the records that hold what a task's own job and outcome cannot."""

import json
from datetime import datetime
from typing import Any

from django.tasks import Task, TaskResult, TaskResultStatus
from django.tasks.base import TaskError
from django.utils.module_loading import import_string

from .. import _markers
from .._client import _ids
from .._connection._protocol import to_fields
from .._results import LONGEST_RESULT
from .._tasks import _batches, _capture
from ..client import Disque

#: The server's limit for a DEDUP key, less the rest of a generated key.
LONGEST_SUMMARY = 1024 - 32
_TIMES = ("enqueued_at", "started_at", "last_attempted_at", "finished_at")


def encode(result: TaskResult) -> str:
    """The body of a task's job is the first state of its result, and the job's result is the last."""
    task = result.task
    times = {name: getattr(result, name) for name in _TIMES} | {"run_after": task.run_after}
    fields = {
        "task": task.module_path,
        "args": result.args,
        "kwargs": result.kwargs,
        "queue_name": task.queue_name,
        "priority": task.priority,
        "status": result.status,
        "errors": [[error.exception_class_path, error.traceback] for error in result.errors],
        "worker_ids": result.worker_ids,
        "return_value": result._return_value,
    }
    return _markers.dumps(fields | {name: each and each.isoformat() for name, each in times.items()})


def fields_of(data: bytes) -> dict[str, Any]:
    fields: dict[str, Any] = _markers.loads(_batches.unwrap(data)[1])
    return fields


def find_task(path: str) -> Task:
    if not isinstance(task := import_string(path), Task):
        raise ImportError(f"{path} is not a task")
    return task


def decode(fields: dict[str, Any], id: str, alias: str) -> TaskResult:
    """Only `task` and `queue_name` are required. Raises `ImportError` if the task is unknown."""
    times = {name: fields.get(name) and datetime.fromisoformat(fields[name]) for name in (*_TIMES, "run_after")}
    task = find_task(fields["task"]).using(backend=alias, queue_name=fields["queue_name"])
    result = TaskResult(
        task=task.using(priority=fields.get("priority"), run_after=times.pop("run_after")),
        id=id,
        status=TaskResultStatus(fields.get("status", "READY")),
        args=fields.get("args", []),
        kwargs=fields.get("kwargs", {}),
        backend=alias,
        errors=[TaskError(exception_class_path=path, traceback=text) for path, text in fields.get("errors", ())],
        worker_ids=list(fields.get("worker_ids", ())),
        **times,
    )
    update(result, _return_value=fields.get("return_value"))
    return result


def summary(body: str) -> str:
    """What names the task in its job's key. The outcome of a cancelled job may keep the key, but not the body."""
    fields = {name: value for name, value in json.loads(body).items() if value and name != "status"}
    if len(text := json.dumps(fields, separators=(",", ":"))) <= LONGEST_SUMMARY:
        return text
    return json.dumps({name: fields[name] for name in fields if name not in ("args", "kwargs")}, separators=(",", ":"))


def update(result: TaskResult, **changes: Any) -> None:
    """Results are frozen for all but their backend."""
    for name, value in changes.items():
        object.__setattr__(result, name, value)


class Records:
    """Results by the ID of their task, which every node can find. A task that succeeds at once needs no record."""

    def __init__(self, disque: Disque, queue: str) -> None:
        self._disque = disque
        self._queue = queue

    def put(self, result: TaskResult, ttl: float) -> None:
        """A finished result becomes an outcome, which takes nothing of `tenant-max-jobs`, and cannot be replaced."""
        key, data = _ids.for_server(result.id), encode(result)
        if _capture.active:
            _capture.active._records[key] = data.encode()
            return
        # The job is delayed for its whole life, so that it is not a backlog.
        options: dict[str, Any] = {"key": key, "replace": True, "delay": ttl, "ttl": ttl + 1}
        if result.is_finished and len(data) <= LONGEST_RESULT:
            self._disque.complete(self._disque.add(self._queue, data, window=ttl, keep=ttl, **options), data)
        else:
            self._disque.add(self._queue, data, **options)

    def get(self, id: str) -> bytes | None:
        if _capture.active:
            return _capture.active._records.get(_ids.for_server(id))
        fields = to_fields(self._by_key("SHOW", id))
        return fields.get("body") or fields.get("result")

    def delete(self, id: str) -> None:
        self._by_key("CANCEL", id)

    def _by_key(self, command: str, id: str) -> Any:
        words = [command, "KEY", self._queue, _ids.for_server(id)]
        return self._disque._run(self._disque._core.command(words, repeatable=True))
