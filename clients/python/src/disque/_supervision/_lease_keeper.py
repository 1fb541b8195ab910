"""Renews, in the supervisor, the leases that no worker process can: those of frozen and of dead processes."""

import logging
import os
import threading
import time
from collections.abc import Iterable
from contextlib import suppress

from .._nodes import Topology
from .._work import POLL
from .._worker._delivery import RENEWAL_INTERVAL
from .._worker._job_table import Key, Record
from .._worker._lease import Lease
from .._worker._orphans import job_of
from ..client import Disque
from ..errors import DisqueError

#: Seconds for which a supervisor that is about to exit tries to give jobs back.
PUT_BACK_TIMEOUT = 3.0


class LeaseKeeper:
    """Renews the leases of a worker process that is blocked.

    It works in a thread, so that a silent node does not hold up the supervisor. It connects on first use.
    """

    def __init__(self, topology: Topology) -> None:
        self._disque = Disque(topology, rounds=1)
        self._leases: dict[Key, Lease] = {}
        self._has_leases = threading.Event()
        self._is_started = self._is_closed = False

    def keep(self, records: Iterable[Record]) -> None:
        """Renew the leases of exactly these jobs. Their tokens make that harmless for a job that is settled."""
        self._leases = {each.key: self._leases.get(each.key) or _lease(each) for each in records if each.token}
        if self._leases:
            self._has_leases.set()
            if not self._is_started:
                self._is_started = True
                threading.Thread(target=self._renew, args=[os.getpid()], name="disque-renewal", daemon=True).start()

    def close(self, unsettled: list[Record]) -> None:
        """Queue these jobs again, without counting a failure."""
        self._is_closed = True
        self._has_leases.set()
        if unsettled:
            thread = threading.Thread(target=self._put_back, args=[unsettled], name="disque-give-back", daemon=True)
            thread.start()
            thread.join(PUT_BACK_TIMEOUT)
        self._disque.close()

    def _renew(self, supervisor: int) -> None:
        # With gevent, this thread is a greenlet, which a forked process inherits.
        while not self._is_closed and os.getpid() == supervisor:
            self._has_leases.clear()
            for key, lease in (leases := self._leases).items():
                if lease.due <= time.monotonic() and key in self._leases:
                    self._disque._run(lease.renew(self._disque._core))
            if leases:
                time.sleep(POLL)
            elif not self._is_closed:
                self._has_leases.wait()

    def _put_back(self, records: list[Record]) -> None:
        for record in records:
            with suppress(DisqueError):  # The job returns after its lease.
                if record.token:
                    self._disque._run(self._disque._core.put_back(record.id, record.token))


def _lease(record: Record) -> Lease:
    # A refusal is no news: the process may have woken up and settled the job.
    return Lease(job_of(record), 0, RENEWAL_INTERVAL, log_level=logging.DEBUG)
