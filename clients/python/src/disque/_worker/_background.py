"""Records the work that a job starts in subprocesses and executor threads, which its time limit does not stop."""

import asyncio.subprocess
import functools
import multiprocessing.process
import os
import subprocess
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from .._work import _current_job
from . import _procfs

#: The ID of the job that has started each subprocess, where that is known. It has no lock, because tasks may fork.
_owners: dict[int, str] = {}


def may_belong_to(job_id: str, pid: int) -> bool:
    """Whether a subprocess is running, and no other job is known to have started it or its ancestors."""
    ancestry = list(_procfs.ancestry(pid))
    return bool(ancestry) and next(filter(None, map(_owners.get, ancestry)), job_id) == job_id


def record_subprocesses() -> None:
    """Wrap the standard library's ways to start a subprocess. Audit events would lack the PID."""

    def recording(start: Callable[..., None]) -> Callable[..., None]:
        @functools.wraps(start)
        def start_and_record(process: Any, /, *args: Any, **kwargs: Any) -> None:
            start(process, *args, **kwargs)
            if (job := _current_job.get(None)) and isinstance(pid := getattr(process, "pid", None), int):
                _forget_ended()
                _owners[pid] = job.id

        return start_and_record

    for kind, name in (
        (subprocess.Popen, "__init__"),
        (asyncio.subprocess.Process, "__init__"),  # uvloop does not use `Popen`.
        (multiprocessing.process.BaseProcess, "start"),
    ):
        if isinstance(kind, type):  # The application may have replaced it with a mock.
            setattr(kind, name, recording(getattr(kind, name)))


def _forget_ended() -> None:
    for pid in _owners.copy():
        try:
            os.getpgid(pid)
        except OSError:
            _owners.pop(pid, None)


class ReportingExecutor(ThreadPoolExecutor):
    """A default executor for asyncio, which shows each call to `listener` in the context that makes it."""

    def __init__(self, listener: Callable[[Future[Any]], None]) -> None:
        super().__init__(thread_name_prefix="asyncio")
        self._listener = listener

    def submit(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        self._listener(call := super().submit(function, *args, **kwargs))
        return call
