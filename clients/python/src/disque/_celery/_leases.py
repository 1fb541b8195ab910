"""Renews the leases of Kombu's messages, also after the connection that fetched them has closed."""

import sys
import threading
import time
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from .._connection import _fork
from ..client import Disque
from ..errors import OUTAGES, DisqueError, Stale
from ..jobs import Job
from ._cluster import log
from ._marks import MessageLease

#: Seconds between attempts to give back a message that the node does not hold, or not yet.
RETURN_INTERVAL = 2.0


class Leases:
    """Renews the leases of messages under way, on a thread: a task may keep its process busy for long."""

    def __init__(self) -> None:
        self.held: dict[str, MessageLease] = {}
        #: Held during a renewal.
        self._lock = threading.Lock()

    def after_fork(self) -> None:
        self.held, self._lock = {}, threading.Lock()

    def hold(self, job: Job, retry: float) -> MessageLease:
        lease = self.held[job.id] = MessageLease(job, retry)
        return lease

    def take(self, id: str) -> MessageLease | None:
        with self._lock:
            return self.held.pop(id, None)

    def release(self, ids: Iterable[str]) -> None:
        """Waits for a renewal in progress, which would take a job out of its queue again."""
        for id in ids:
            self.take(id)

    def renew(self, disque: Disque) -> None:
        for id, lease in list(self.held.items()):
            if lease.due <= time.monotonic():
                with self._lock:
                    if id in self.held:
                        disque._run(lease.renew(disque._core))


def is_shutting_down() -> bool:
    state = sys.modules.get("celery.worker.state")
    flags = (state.should_stop, state.should_terminate) if state else ()
    # A flag is an exit status, which may be 0.
    return any(flag is not None and flag is not False for flag in flags)


def running_tasks() -> dict[str, Any]:
    """The requests that this process's Celery worker runs, by job ID."""
    return _requests("active_requests")


def pooled_tasks() -> set[str]:
    """The job IDs of the requests that Celery has passed to its pool. A thread pool runs them even after an outage."""
    return {id for id, request in _requests("reserved_requests").items() if getattr(request, "_apply_result", None)}


def _requests(kind: str) -> dict[str, Any]:
    if not (state := sys.modules.get("celery.worker.state")):
        return {}
    while True:
        try:
            return {request.message.delivery_tag: request for request in list(getattr(state, kind))}
        except RuntimeError:  # Another thread has changed the set.
            continue


@dataclass
class Survivor:
    #: A closed client still sends commands, each on a new connection.
    disque: Disque
    #: `None` if the task is over, and the server has not been told.
    lease: MessageLease | None
    #: The pool's record of the running task.
    pool_job: Any = None
    #: Why the job is to be dead-lettered instead of acknowledged.
    dead_reason: str | None = None


@dataclass
class Unwanted:
    """A message that could not be given back, and that this process will not work on."""

    disque: Disque
    token: int
    #: When its lease ends, on the monotonic clock.
    until: float
    due: float = 0.0

    def give_back(self, id: str) -> bool:
        """Return whether to try again. Unlike ENQUEUE, a NACK with a token cannot take the job from its next worker."""
        if time.monotonic() < self.due:
            return True
        if time.monotonic() > self.until:
            return False
        try:
            if self.disque.command("NACK", id, "TOKEN", self.token, "DELAY", 0, "NOCOUNT"):
                return False
        except OUTAGES:
            return True
        except Stale:
            pass
        except DisqueError as error:  # Such as from a server without NOCOUNT.
            log.warning("job %s waits for its retry time: %s", id, error)
            return False
        self.due = time.monotonic() + RETURN_INTERVAL
        return True


class Survivors:
    """The messages that this process is still responsible for after an outage. It has a thread while there are any."""

    def __init__(self) -> None:
        self._after_fork()
        _fork.reset_in_child(self)

    def _after_fork(self) -> None:
        self._by_id: dict[str, Survivor] = {}
        self._unwanted: dict[str, Unwanted] = {}
        self._lock = threading.Lock()
        #: Held during a renewal.
        self._renewing = threading.Lock()
        self._has_thread = False

    def renew(self, id: str, lease: MessageLease | None, disque: Disque, request: Any) -> None:
        """Keep the lease for as long as the task runs."""
        if lease:
            reference = getattr(request, "_apply_result", None)
            self._add(id, Survivor(disque, lease, reference and reference()))

    def remind_pool(self) -> None:
        """Celery 5.4's prefork pool forgets its running tasks when it reconnects, and would never acknowledge them."""
        for survivor in list(self._by_id.values()):
            if isinstance(cache := getattr(survivor.pool_job, "_cache", None), dict) and not survivor.pool_job.ready():
                cache.setdefault(survivor.pool_job._job, survivor.pool_job)

    def settle(self, id: str, disque: Disque, dead_reason: str | None = None) -> None:
        """Acknowledge the job, or dead-letter it if there is a reason."""
        self._add(id, Survivor(disque, None, dead_reason=dead_reason))

    def give_back(self, id: str, lease: MessageLease, disque: Disque, retry: float) -> None:
        with self._lock:
            self._unwanted[id] = Unwanted(disque, lease.fence, time.monotonic() + lease.remaining(retry))
            self._need_thread()

    def absorb(self, job: Job) -> bool:
        """Whether a fetched job is running or done here already."""
        self._unwanted.pop(job.id, None)
        if (survivor := self._by_id.get(job.id)) and survivor.lease:
            survivor.lease.redelivered(job)
        return survivor is not None

    def release(self, *ids: str) -> None:
        """Waits for a renewal in progress, as `Leases.release` does."""
        for id in ids:
            self._unwanted.pop(id, None)
            if id in self._by_id:
                with self._renewing:
                    self._by_id.pop(id, None)

    def _add(self, id: str, survivor: Survivor) -> None:
        with self._lock:
            self._by_id[id] = survivor
            self._need_thread()

    def _need_thread(self) -> None:
        if not self._has_thread:
            self._has_thread = True
            threading.Thread(target=self._run, name="disque-survivors", daemon=True).start()

    def _run(self) -> None:
        while True:
            time.sleep(0.2)
            with self._lock:
                if not (self._by_id or self._unwanted):
                    self._has_thread = False
                    return
            running = running_tasks()
            for id, survivor in list(self._by_id.items()):
                with self._renewing:
                    if self._by_id.get(id) is survivor and not self._tend(id, survivor, id in running):
                        del self._by_id[id]
            self._return_unwanted()

    def _return_unwanted(self) -> None:
        """Stops after a second, since the leases of running tasks matter more."""
        until = time.monotonic() + 1
        for id, unwanted in list(self._unwanted.items()):
            if self._unwanted.get(id) is unwanted and not unwanted.give_back(id):
                self._unwanted.pop(id, None)
            if time.monotonic() > until:
                return

    def _tend(self, id: str, survivor: Survivor, is_running: bool) -> bool:
        """Return whether anything is left to do."""
        if survivor.lease is None:
            try:
                if survivor.dead_reason:
                    survivor.disque.nack(id, dead=True, reason=survivor.dead_reason)
                else:
                    survivor.disque.ack(id)
            except OUTAGES:
                return True
            except DisqueError as error:
                log.warning("job %s may be delivered again, since it was not acknowledged: %s", id, error)
            return False
        if is_running and survivor.lease.due <= time.monotonic():
            survivor.disque._run(survivor.lease.renew(survivor.disque._core))
        return is_running


survivors = Survivors()
