"""Judges a worker process that has stopped responding, because its event loop is blocked or a thread holds the GIL."""

from __future__ import annotations

import math
import signal
from typing import NamedTuple

from . import _procfs
from ._job_table import Record
from ._supervised import Child
from ._work import LONGEST_FREEZE, log

#: Seconds without a heartbeat after which a process counts as frozen, and the supervisor renews its leases.
FROZEN_AFTER = 0.4
#: A process is killed only if it is frozen for so many seconds, also after the time limit of the job that blocks it.
KILL_AFTER = 5.0
#: Seconds after which a frozen process is logged.
WARN_AFTER = 10.0
#: More seconds after the grace period, in which a process is silent because it gives its jobs back.
CLOSING = 10.0
#: A thread that has used this share of a core is computing. One that waits for the GIL uses far less.
BUSY_SHARE = 0.05


class Kill(NamedTuple):
    #: Completes "it is frozen after".
    missed: str
    blockers: list[Record]


class Freeze:
    """One period without a heartbeat."""

    def __init__(self, child: Child, now: float) -> None:
        self._child = child
        self.since = child.table.heartbeat
        self._sampled_at = now
        self._has_warned = False
        self._cpu_times = {record.thread: self._cpu_time(record) for record in child.table.records()}

    def judge(self, now: float) -> Kill | None:
        """The process lives as long as any job that may be blocking it is within its time limit."""
        child, limit = self._child, now - KILL_AFTER
        if self.since > limit:
            return None
        records = child.table.records()
        blockers = self._possible_blockers(records, now)
        overdue = [record for record in blockers if record.deadline < limit]
        has_lasted = now > self.since + LONGEST_FREEZE
        if overdue and all(each in overdue or (each.deadline == math.inf and has_lasted) for each in blockers):
            return Kill("a job's time limit", blockers)
        grace = child.grace if child.signalled == signal.SIGTERM else 0
        if records and child.signalled_at + grace + CLOSING < limit:
            return Kill("its grace period", [])
        # A retiring process may be waiting for a thread of the application that never ends.
        has_failed_to_exit = child.is_retiring and self.since + child.grace + CLOSING < limit
        if not blockers and (has_lasted or has_failed_to_exit):
            return Kill("its last job", [])
        if blockers and not self._has_warned and now > self.since + WARN_AFTER and not child.signalled:
            self._has_warned, queues = True, " or ".join(sorted({record.queue for record in blockers}))
            log.warning("worker process %d has been blocked for %g s by a job of %s", child.pid, WARN_AFTER, queues)
        return None

    def _possible_blockers(self, records: list[Record], now: float) -> list[Record]:
        running = [record for record in records if record.is_running]
        on_loop, busy = self._child.table.on_loop(), BUSY_SHARE * (now - self._sampled_at)
        active = [
            record
            for record in running
            if record == on_loop or self._cpu_time(record) - self._cpu_times.get(record.thread, 0) > busy
        ]
        return active or running

    def _cpu_time(self, record: Record) -> float:
        return _procfs.cpu_time(self._child.pid, record.thread) if record.thread else 0.0
