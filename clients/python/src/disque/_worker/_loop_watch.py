"""Protects the jobs of a thread worker from a coroutine that blocks their shared event loop."""

import math
import threading
import time
from collections.abc import Mapping

from .._tasks._shared_loop import visits
from .._work import CLEANUP, LONGEST_FREEZE, log
from ..errors import WorkerStuck
from ._delivery import Delivery
from ._process import WorkerProcess

#: Seconds after which a job that blocks the loop is logged, once for each queue.
WARN_AFTER = 1.0


class LoopWatch:
    def __init__(self, process: WorkerProcess, grace: float) -> None:
        self._process = process
        self._grace = grace
        self._logged: set[str] = set()

    def check[D: Delivery](self, running: Mapping[threading.Thread, D]) -> list[D]:
        """Extend the time limits of the jobs that have waited for the loop. Return those that must be given back.

        Raises `WorkerStuck` if the loop is lost, and no supervisor can replace the process.
        """
        waiting = {visit: running[thread] for thread, visit in visits.by_thread.copy().items() if thread in running}
        for visit, delivery in waiting.items():
            delivery.loop_time = visit.own_time()
            if delay := visit.take_delay():
                delivery.deadline += delay
                self._process.reporter.update(delivery)
        if not waiting or not (step := next(iter(waiting)).loop.step):
            return []
        # A task that a finished job has left behind has no delivery.
        blocker, length = waiting.pop(step.visit, None), step.blocked_time()
        if not waiting or length < WARN_AFTER:
            return []
        self._warn(f"a job of {blocker.job.queue}" if blocker else "a task that a job has left behind")
        if not self._is_lost(blocker, length):
            return []
        if not self._process.is_supervised:
            raise WorkerStuck("a job blocks the event loop after its time limit; restart the process")
        self._process.replace("its event loop is blocked")
        for visit in waiting:
            visit.cancel()
        return list(waiting.values())

    def _is_lost(self, blocker: Delivery | None, length: float) -> bool:
        if blocker and self._process.is_hung(blocker):
            return time.monotonic() > blocker.deadline + CLEANUP + self._grace
        return self._process.is_supervised and length > LONGEST_FREEZE and (not blocker or blocker.deadline == math.inf)

    def _warn(self, who: str) -> None:
        if who not in self._logged:
            self._logged.add(who)
            advice = "Use asyncio.to_thread for blocking calls, or make the task a plain function"
            log.warning("%s blocks the event loop, so the other async jobs wait. %s", who, advice)
