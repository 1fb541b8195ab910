"""Makes a stuck outbox visible: in the log, and in the metrics of the worker's supervisor."""

import time
from typing import Literal

from .._connection._protocol import Call
from .._work import log
from .._worker._senders import Report
from ._drivers import Driver
from ._table import OutboxTable, age_of

LOG_INTERVAL = 10.0
#: So many subjects of warnings are remembered. A task can have a queue for each of its customers.
MAX_SUBJECTS = 1000
#: Seconds between two looks at the oldest row.
CHECK_INTERVAL = 2.0


class RateLimitedLog:
    def __init__(self) -> None:
        self._silent_until: dict[str, float] = {}

    def warn(self, subject: str, error: object) -> None:
        if (now := time.monotonic()) >= self._silent_until.get(subject, 0):
            if len(self._silent_until) >= MAX_SUBJECTS:
                self._silent_until.clear()
            self._silent_until[subject] = now + LOG_INTERVAL
            log.warning("disque_outbox: %s: %s", subject, error)


class Metrics:
    """Without a supervisor to `report` to, it does nothing."""

    def __init__(self, report: Report | None = None) -> None:
        self._report = report
        self._next_check = 0.0
        if report:
            report()  # The metrics exist from now on, even if the first statement hangs.

    def count_errors(self, reason: Literal["database", "send"], count: int = 1) -> None:
        if self._report and count:
            self._report(errors={reason: count})

    def check_age_if_due(self, table: OutboxTable, driver: Driver) -> Call[None]:
        if self._report and time.monotonic() >= self._next_check:
            rows = yield from driver.query(table.oldest())
            self._next_check = time.monotonic() + CHECK_INTERVAL
            self._report(age=max(0.0, age_of(*rows[0])) if rows else 0.0)
