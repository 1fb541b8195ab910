"""Records the work that a job starts in subprocesses and executor threads, which its time limit does not stop."""

from __future__ import annotations

import functools
import multiprocessing.process
import subprocess
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from . import _procfs


class Background:
    """The work of one job."""

    def __init__(self) -> None:
        self.pids: set[int] = set()
        self.calls: set[Future[Any]] = set()

    def add_descendants(self) -> None:
        """Call this before the job is told to stop. It may then kill a shell, whose children lose their parent."""
        parents = _procfs.own_group() if self.pids else {}
        while found := {pid for pid, parent in parents.items() if parent in self.pids} - self.pids:
            self.pids |= found

    def is_running(self) -> bool:
        return bool(self.calls) or any(map(_procfs.is_in_own_group, self.pids.copy()))


def on_subprocess(listener: Callable[[int], None]) -> None:
    """Call `listener` with the PID of each new subprocess, in the context that starts it. Audit events lack the PID."""

    def reporting(start: Callable[..., None]) -> Callable[..., None]:
        @functools.wraps(start)
        def start_and_report(process: Any, /, *args: Any, **kwargs: Any) -> None:
            start(process, *args, **kwargs)
            listener(process.pid)

        return start_and_report

    for owner, name in ((subprocess.Popen, "__init__"), (multiprocessing.process.BaseProcess, "start")):
        setattr(owner, name, reporting(getattr(owner, name)))


class ReportingExecutor(ThreadPoolExecutor):
    """A default executor for asyncio, which shows each call to `listener` in the context that makes it."""

    def __init__(self, listener: Callable[[Future[Any]], None]) -> None:
        super().__init__(thread_name_prefix="asyncio")
        self._listener = listener

    def submit(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        self._listener(call := super().submit(function, *args, **kwargs))
        return call
