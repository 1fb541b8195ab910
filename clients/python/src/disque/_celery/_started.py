"""Holds the jobs of the tasks that Celery acknowledges at their start, until those tasks end."""

import weakref
from typing import Any

from ..client import Disque
from ..errors import OUTAGES, DisqueError
from ..jobs import Job
from . import _marks
from ._cluster import log
from ._leases import Leases, survivors


class StartedTasks:
    """The running tasks of one channel that have no `acks_late`. Any thread of the pool may call it."""

    def __init__(self, disque: Disque, leases: Leases, retry: float) -> None:
        self._disque = disque
        self._leases = leases
        self._retry = retry
        self._requests: weakref.WeakValueDictionary[str, Any] = weakref.WeakValueDictionary()
        self._is_closed = False
        #: The jobs whose acknowledgement by Celery is still to come, and must not reach the server.
        self.early_acks: set[str] = set()

    def may_run(self, id: str) -> bool:
        """Check a redelivered job. If it may not run, this channel no longer holds it."""
        if not (lease := self._leases.take(id)):
            return False
        try:
            if self._disque._run(_marks.screen(self._disque._core, id, lease.fence, self._retry)):
                self._leases.held[id] = lease
                return True
        except OUTAGES:
            survivors.give_back(id, lease, self._disque, self._retry)
        except DisqueError as error:
            log.warning("job %s waits for its retry time, since its task may have started: %s", id, error)
        return False

    def begin(self, id: str, request: Any) -> None:
        self.early_acks.add(id)
        survivors.release(id)
        # A thread pool also starts the tasks whose jobs the channel has given back in an outage.
        lease = self._leases.held.get(id) or self._leases.hold(Job(id, "", b""), self._retry)
        self._requests[id] = request
        # If the pool loses the task without a word, the lease must run out.
        weakref.finalize(request, self._leases.held.pop, id, None)
        if self._is_closed:
            self._outlive_channel(id)
        self._disque._run(lease.mark(self._disque._core))

    def end(self, id: str, dead_reason: str | None = None) -> None:
        """Acknowledge the job, or dead-letter it if there is a reason. After an outage, a thread keeps trying."""
        self._requests.pop(id, None)
        self._leases.held.pop(id, None)
        survivors.release(id)
        try:
            if not dead_reason:
                self._disque.ack(id)
            elif self._disque.nack(id, dead=True, reason=dead_reason):
                log.error("job %s is dead-lettered: %s", id, dead_reason)
        except OUTAGES:
            survivors.settle(id, self._disque, dead_reason)
        except DisqueError as error:
            log.warning("job %s will be dead-lettered, since its end was not recorded: %s", id, error)

    def close(self) -> None:
        """Celery closes its channel after an outage, and lets its tasks go on."""
        self._is_closed = True
        for id in self._requests.copy():
            self._outlive_channel(id)

    def _outlive_channel(self, id: str) -> None:
        if request := self._requests.get(id):
            survivors.renew(id, self._leases.take(id), self._disque, request)
