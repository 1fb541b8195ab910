"""A `TaskResult` as JSON, in a keyed job that every node can find."""

from __future__ import annotations

import json
from datetime import datetime
from typing import Any

from django.tasks import Task, TaskResult, TaskResultStatus
from django.tasks.base import TaskError
from django.utils.module_loading import import_string

from .. import _ids
from .._protocol import to_fields
from ..client import Disque

_TIMES = ("enqueued_at", "started_at", "last_attempted_at", "finished_at")


def encode(result: TaskResult) -> str:
    """The body of a task's job is the first state of its result."""
    task = result.task
    times = {name: getattr(result, name) for name in _TIMES} | {"run_after": task.run_after}
    fields = {
        "task": task.module_path,
        "queue_name": task.queue_name,
        "priority": task.priority,
        "args": result.args,
        "kwargs": result.kwargs,
        "status": result.status,
        "errors": [[error.exception_class_path, error.traceback] for error in result.errors],
        "worker_ids": result.worker_ids,
        "return_value": result._return_value,
    }
    return json.dumps(fields | {name: time and time.isoformat() for name, time in times.items()})


def decode(data: bytes, id: str, alias: str) -> TaskResult:
    fields = json.loads(data)
    times = {name: fields[name] and datetime.fromisoformat(fields[name]) for name in (*_TIMES, "run_after")}
    if not isinstance(task := import_string(fields["task"]), Task):
        raise TypeError(f"{fields['task']} is not a task")
    task = task.using(backend=alias, queue_name=fields["queue_name"])
    result = TaskResult(
        task=task.using(priority=fields["priority"], run_after=times.pop("run_after")),
        id=id,
        status=TaskResultStatus(fields["status"]),
        args=fields["args"],
        kwargs=fields["kwargs"],
        backend=alias,
        errors=[TaskError(exception_class_path=path, traceback=text) for path, text in fields["errors"]],
        worker_ids=fields["worker_ids"],
        **times,
    )
    update(result, _return_value=fields["return_value"])
    return result


def update(result: TaskResult, **changes: Any) -> None:
    """Results are frozen for all but their backend."""
    for name, value in changes.items():
        object.__setattr__(result, name, value)


class Records:
    def __init__(self, disque: Disque, queue: str) -> None:
        self._disque = disque
        self._queue = queue

    def put(self, result: TaskResult, ttl: float, *, replace: bool = True) -> None:
        key = _ids.for_server(result.id)
        # It is delayed for its whole life, so that it is not a backlog.
        self._disque.add(self._queue, encode(result), key=key, replace=replace, delay=ttl, ttl=ttl + 1)

    def get(self, id: str) -> bytes | None:
        words = ["SHOW", "KEY", self._queue, _ids.for_server(id)]
        reply = self._disque._run(self._disque._core.command(words, repeatable=True))
        return to_fields(reply).get("body")
