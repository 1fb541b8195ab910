"""Keeps a job from being delivered again while it is being worked on."""

import logging
import math
import time

from .._connection._protocol import Call
from .._core import Core
from .._nodes import Address
from ..cancellation import Reason
from ..errors import Cancelled, DisqueError, NoSuchJob, Refused, ReplyLost, Stale, TooLate, Unreachable
from ..jobs import Job

log = logging.getLogger("disque.worker")


class Lease:
    def __init__(
        self,
        job: Job,
        first_renewal: float,
        longest_interval: float = math.inf,
        *,
        log_level: int = logging.WARNING,
    ) -> None:
        self._log_level = log_level
        self._id = job.id
        self._longest_interval = longest_interval
        self._renewed = time.monotonic()
        #: The job's RETRY, once a node has reported it. 0 means that it is delivered at most once.
        self._seconds: float | None = None
        #: Whether it is renewed with `WORKING id FOR seconds`, as it must be past half of the job's TTL.
        self._names_duration = False
        #: The node that knows the job, if the client's usual one does not.
        self._holder: Address | None = None
        self._has_warned = False
        #: Sent with every renewal.
        self.progress: str | None = None
        self.token = job.token
        #: The token, also if GETJOB was not asked for it. Outside groups it is the number of the attempt.
        self.fence = job.token or job._turn
        #: When to call `renew`, on the monotonic clock.
        self.due = self._renewed + first_renewal

    def redelivered(self, job: Job) -> None:
        """The same worker has fetched the job again, which starts a new lease."""
        self.token, self.fence = job.token, job.token or job._turn
        self.due = self._renewed = time.monotonic()

    def remaining(self, assumed_retry: float) -> float:
        """Seconds until the lease ends."""
        return self._renewed + (self._seconds or assumed_retry) - time.monotonic()

    def renew(self, core: Core) -> Call[Reason | None]:
        """Return a reason if the job is over, or may be with another worker."""
        started = time.monotonic()
        try:
            self._seconds = yield from self._request(core)
            self._renewed = started
        except (Cancelled, NoSuchJob, Stale) as error:
            log.log(self._log_level, "the lease of job %s has ended: %s", self._id, error)
            self.due = math.inf
            return "cancelled" if isinstance(error, Cancelled) else "lease-lost"
        except DisqueError as error:
            if not self._has_warned:
                log.log(self._log_level, "the lease of job %s could not be renewed: %s", self._id, error)
            self._has_warned = True
            self.due = time.monotonic() + min(self._longest_interval, (self._seconds or 3) / 6)
            return "lease-lost" if self._seconds and time.monotonic() > self._renewed + self._seconds else None
        # Two thirds of the lease remain for failed attempts.
        self.due = started + min(self._longest_interval, self._seconds / 3 or math.inf)
        return None

    def _request(self, core: Core) -> Call[float]:
        holder, self._holder = self._holder, None
        try:
            return (yield from self._request_at(core, holder))
        except NoSuchJob, Stale:
            # After a failover, the client may be at a node without a replica. That node also answers STALE if it
            # forwards the command to a holder that is frozen.
            for node in core.pool.topology.members():
                try:
                    return (yield from self._request_at(core, node))
                except NoSuchJob, Stale, ReplyLost, Unreachable:
                    continue
            raise

    def _request_at(self, core: Core, node: Address | None) -> Call[float]:
        length = self._seconds if self._names_duration else None
        try:
            seconds = yield from core.working(self._id, length, self.token, node, self.progress)
        except TooLate:
            if self._names_duration:
                raise
            if not self._seconds:
                self._seconds = yield from self._retry_time(core)
            self._names_duration = True
            return (yield from self._request_at(core, node))
        self._holder = node
        return seconds

    def _retry_time(self, core: Core) -> Call[float]:
        try:
            fields = yield from core.fields(["SHOW", self._id])
        except Refused:  # The user may not run SHOW.
            fields = None
        return max(1.0, float(fields["retry"])) if fields else 30.0
