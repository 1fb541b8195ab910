"""Judges a worker process that has stopped responding, because its event loop is blocked or a thread holds the GIL."""

import math
import signal
from typing import NamedTuple

from .._work import LONGEST_FREEZE, log
from .._worker import _procfs
from .._worker._job_table import Key, Record
from ._supervised import Child

#: Seconds without a heartbeat after which a process counts as frozen, and the supervisor renews its leases.
FROZEN_AFTER = 0.4
#: A process is killed only if it is frozen for so many seconds, also after the time limit of the job that blocks it.
KILL_AFTER = 5.0
#: A verdict must be reached twice, so many seconds apart. When a freeze ends, other jobs run before the next heartbeat.
CONFIRM_AFTER = 1.0
#: Seconds after which a frozen process is logged.
WARN_AFTER = 10.0
#: More seconds after the grace period, in which a process is silent because it gives its jobs back.
CLOSING = 10.0
#: A thread that has used this share of a core is computing. One that waits for the GIL uses far less.
BUSY_SHARE = 0.05
#: A thread that waits for a lock, and yet wakes up so often each second, waits for the GIL. Its timeout is 5 ms.
GIL_WAKE_UPS = 10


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
        records = child.table.records()
        self._running = {record.key for record in records if record.is_running}
        #: The last heartbeat, or the last end of a job, which also shows that the process is alive.
        self._active_at = self.since
        #: When each set of jobs was first found to be a reason for a kill.
        self._first_verdicts: dict[frozenset[Key], float] = {}
        self._cpu_times = {record.thread: self._cpu_time(record) for record in records}
        self._wake_ups = {each.thread: _procfs.wake_ups(child.pid, each.thread) for each in records if each.thread}

    def judge(self, now: float) -> Kill | None:
        """Call this regularly, until it returns a reason to kill the process."""
        records = self._child.table.records()
        running = {record.key for record in records if record.is_running}
        if self._running - running:
            self._active_at = now
        self._running = running
        if not (kill := self._verdict(records, now)):
            return None
        first = self._first_verdicts.setdefault(frozenset(record.key for record in kill.blockers), now)
        return kill if now >= first + CONFIRM_AFTER else None

    def _verdict(self, records: list[Record], now: float) -> Kill | None:
        """The process lives as long as any job that may be blocking it is within its time limit."""
        child, limit = self._child, now - KILL_AFTER + CONFIRM_AFTER
        if self._active_at > limit:
            return None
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
        # A thread can hold the GIL without computing, in a call to C that blocks.
        return active or [record for record in running if not self._waits_for_gil(record, now)] or running

    def _waits_for_gil(self, record: Record, now: float) -> bool:
        if record.thread not in self._wake_ups:
            return False
        wake_ups = _procfs.wake_ups(self._child.pid, record.thread) - self._wake_ups[record.thread]
        is_polling = wake_ups > GIL_WAKE_UPS * (now - self._sampled_at)
        return is_polling and _procfs.waits_for_lock(self._child.pid, record.thread)

    def _cpu_time(self, record: Record) -> float:
        return _procfs.cpu_time(self._child.pid, record.thread) if record.thread else 0.0
