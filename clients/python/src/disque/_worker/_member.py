"""A job of a chunked task in a worker. It has its own lease and outcome, and its `Chunk` has the slot."""

import time
from contextlib import suppress
from typing import Any

from .._connection._protocol import Call
from .._core import Core
from .._tasks import _rules
from ..errors import DisqueError
from ..jobs import Job
from ._delivery import Delivery, Outcome
from ._registry import Functions


class Member(Delivery):
    def __init__(self, job: Job, functions: Functions[Any]) -> None:
        super().__init__(job, functions)
        self.chunking = functions._chunking[self.job._task_queue]
        #: The most jobs that its call may have. `inspect` may lower it.
        self.size = self.chunking.size_for(job)
        self.was_in_crash = self.is_renewing = self.is_in_call = False
        #: When a chunk that begins with it starts, although that is not full.
        self.starts_at = self.fetched_at + self.chunking.wait
        #: The text of the error, if its call has raised that for several jobs.
        self._shared_error: str | None = None

    @property
    def is_lost(self) -> bool:
        """Whether it is over, or may be with another worker."""
        return self.job.cancellation.reason in ("cancelled", "lease-lost")

    @property
    def unconfirmed_for(self) -> float:
        """The seconds since a node was last asked about it."""
        return time.monotonic() - self._last_renewal

    def inspect(self, core: Core) -> Call[Outcome | None]:
        if outcome := (yield from super().inspect(core)):
            return outcome
        if self.size > 1 and self.job.nacks and not self.job.additional_deliveries:
            with suppress(DisqueError):
                self._shrink((yield from _rules.show(core, self.job)))
        if self.runs_alone:
            self.size = 1
        return None

    def share_error(self, text: str, *, is_logged: bool) -> None:
        """Its call has failed, perhaps because of another job. So the error is not final, and is logged only once."""
        self._shared_error, self._has_logged = text, is_logged

    def _shrink(self, shown: _rules.Shown) -> int:
        # A crash counts no failure. Without SHOW, any uncounted delivery may have been one.
        if self.job.additional_deliveries and (
            crashes := _rules.crashes(shown) if shown else self.job.additional_deliveries
        ):
            self.size, self.was_in_crash = max(1, self.size >> crashes), True
        # Its last attempt must not fail because of another job.
        if self.job.failures and 0 < shown.get("delivery-limit", 0) <= self.job.failures + 1:
            self.size = 1
        return self.size

    def _describe(self, error: BaseException) -> str:
        return self._shared_error or super()._describe(error)

    def _gives_up(self, error: BaseException) -> bool:
        return self._shared_error is None and super()._gives_up(error)
