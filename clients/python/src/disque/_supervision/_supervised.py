"""A worker process, as its supervisor sees it.

A *suspect* is a job that may have crashed a process. An *orphan* is a job whose process has died.
"""

import math
import os
import signal
import time
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Literal

from .._tasks import _partitions
from .._tasks._rules import RUN_ALONE
from .._worker._child import Channel
from .._worker._job_table import JobTable, Key, Record
from .._worker._orphans import Orphan

State = Literal["starting", "serving", "retiring", "isolator"]


class Role(Enum):
    """Why the process was started. That never changes."""

    REGULAR = auto()
    #: It was started while the configured number of processes were running, to replace one of them.
    EXTRA = auto()
    #: It fetches nothing, and runs suspects one at a time.
    ISOLATOR = auto()


class Startup(Enum):
    """How far the process has got with its start."""

    LOADING = auto()
    #: It has imported the application, which can now handle signals.
    LOADED = auto()
    #: Its start hooks have run.
    READY = auto()


class Replacement(Enum):
    """Whether another process takes its place."""

    NOT_NEEDED = auto()
    #: It has reached a limit or is blocked, and waits for its turn, because only some processes may retire at once.
    NEEDED = auto()
    #: It no longer counts as present, so the supervisor starts another process.
    UNDER_WAY = auto()


class Fetching(Enum):
    """Whether the process takes new jobs."""

    ON = auto()
    #: It has stopped by itself, and waits for the supervisor to tell it to retire or to keep working.
    PAUSED = auto()
    #: It retires: it finishes its jobs, and exits.
    ENDED = auto()


@dataclass(eq=False)
class Child:
    pid: int
    channel: Channel
    table: JobTable
    role: Role

    # These three advance independently. For example, a change of the code retires a process that is still loading.
    startup: Startup = Startup.LOADING
    replacement: Replacement = Replacement.NOT_NEEDED
    fetching: Fetching = Fetching.ON

    #: The queues of its partitioned tasks.
    partitioned: list[str] = field(default_factory=list)
    #: Whether a node has answered its last fetch. `None` before the first.
    is_connected: bool | None = None
    #: Signals for the application, held until the process reports that it has loaded.
    pending_signals: set[int] = field(default_factory=set)

    #: The last stop signal that it was sent, and when.
    signalled: int | None = None
    signalled_at: float = math.inf
    #: The seconds that its running jobs get after a stop signal.
    grace: float = math.inf

    #: The stacks of the jobs that run on after their time limit.
    hung: dict[Key, str] = field(default_factory=dict)
    #: If it was killed for being frozen, the jobs that may have been the cause.
    blockers: list[Record] | None = None
    #: The jobs of dead processes that it is giving back.
    orphans: dict[Key, Orphan] = field(default_factory=dict)
    #: The suspects that it was sent, and has not confirmed.
    incoming: dict[Key, Record] = field(default_factory=dict)
    #: The suspects that an isolator has taken from it.
    handed_over: set[Key] = field(default_factory=set)

    @property
    def is_isolator(self) -> bool:
        return self.role is Role.ISOLATOR

    @property
    def is_ready(self) -> bool:
        return self.startup is Startup.READY

    @property
    def is_retiring(self) -> bool:
        return self.fetching is Fetching.ENDED

    @property
    def is_serving(self) -> bool:
        """Whether it fetches jobs, or will once it is ready."""
        return not (self.is_retiring or self.is_isolator)

    def running_tasks(self) -> list[str]:
        """For each job whose code is running, the queue of its task or handler."""
        return [_partitions.task_of(each.queue, self.partitioned) for each in self.table.records() if each.is_running]

    @property
    def state(self) -> State:
        if self.is_isolator:
            return "isolator"
        return "retiring" if self.is_retiring else "serving" if self.is_ready else "starting"

    def jobs(self) -> dict[Key, Record]:
        """The jobs whose leases it holds."""
        own = {record.key: record for record in self.table.records() if record.key not in self.handed_over}
        return self.incoming | own

    def ask_for_replacement(self, *, is_paused: bool) -> None:
        """Record the process's request to be replaced. `is_paused` says that it has already stopped fetching."""
        if self.replacement is Replacement.NOT_NEEDED:
            self.replacement = Replacement.NEEDED
        if self.is_isolator:  # It retires by itself.
            self.fetching = Fetching.ENDED
        elif is_paused and self.fetching is Fetching.ON:
            self.fetching = Fetching.PAUSED

    def retire(self) -> None:
        self.fetching = Fetching.ENDED
        self.channel.send("retire")

    def stop(self, number: int) -> None:
        """Send a signal that ends the process, once."""
        if self.signalled not in (number, signal.SIGKILL):
            self.signalled, self.signalled_at = number, time.monotonic()
            self.send_signal(number)

    def send_signal(self, number: int) -> None:
        with suppress(ProcessLookupError):
            os.kill(self.pid, number)

    def signal_group(self, number: int) -> None:
        """Send a signal to the process and the subprocesses of its tasks."""
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self.pid, number)

    def clean_up(self) -> None:
        """Once the process has ended, end the subprocesses of its tasks too."""
        self.signal_group(signal.SIGKILL)
        self.channel.close()

    def leave_orphans(self, how: str) -> list[Orphan]:
        """Return the jobs that the ended process leaves behind. `how` describes its end, for their error."""
        death, jobs = f"worker process {self.pid} {how}", self.jobs()
        # The jobs of a chunk are one call of their task, which their common start time identifies.
        calls = {record.started_at for record in self.blockers or ()}
        blockers = [key for key, record in jobs.items() if record.started_at in calls]
        suspects = blockers if self.blockers else self._crash_suspects(list(jobs.values()))
        orphans = list(self.orphans.values())
        for key, record in jobs.items():
            if key in self.hung:
                orphans.append(Orphan(record, death, hung_at=self.hung[key], have_hooks_seen=True))
            elif len(calls) == 1 and key in blockers:
                # Only this call can have frozen the process, so it counts as hung, although its stack is unknown.
                orphans.append(Orphan(record, death, hung_at=""))
            else:
                is_new_suspect = key in suspects and not record.is_suspect
                orphans.append(Orphan(record, f"{death}; {RUN_ALONE}" if is_new_suspect else death))
        return orphans

    def _crash_suspects(self, jobs: list[Record]) -> list[Key]:
        """Most crashes come soon after their job has begun, so the newest job is a suspect at once."""
        running = [record for record in jobs if record.is_running] or jobs
        return [max(running, key=lambda record: record.fetched_at).key] if running else []
