"""A GETJOB that does not block, for Kombu's event loops."""

import math
import socket
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress

from .._connection import _reach, _sockets
from .._connection._pool import Link
from .._connection._protocol import ConnectionFailed, Request
from .._core import to_job
from ..client import Disque
from ..errors import DisqueError
from ..jobs import Job
from ._cluster import log

#: Seconds that one GETJOB waits. A node that takes `reply_timeout` longer counts as failed.
WAIT = 1.0
#: After this many failures in a row, Celery is told that the connection is lost.
ATTEMPTS = 3


class Fetcher:
    """Owns one connection, and moves to another node when that fails."""

    def __init__(
        self,
        disque: Disque,
        admit: Callable[[Job], bool],
        unwatch: Callable[[int], None],
        on_failover: Callable[[], None],
    ) -> None:
        """`admit` filters fetched jobs. `unwatch` is called before a descriptor is closed or returned to the pool."""
        self._admit = admit
        self._disque = disque
        self._pool = disque._core.pool
        self._unwatch = unwatch
        self._on_failover = on_failover
        self._link: Link | None = None
        self._request: Request | None = None
        self._deadline = math.inf
        self._failures = 0
        self.descriptor: int | None = None
        #: Fetched, and not yet delivered.
        self.jobs: deque[Job] = deque()

    def after_fork(self) -> None:
        self._link = self._request = self.descriptor = None
        self._deadline = math.inf
        self.jobs.clear()

    def is_waiting(self) -> bool:
        """Whether a reply is expected. This also enforces its deadline."""
        if time.monotonic() > self._deadline:
            # The reply may have arrived while this process was busy.
            self.read()
            if self._request:
                self._fail(ConnectionFailed(f"no reply in {self._request.limit:g} s"))
        return self._request is not None

    def ask(self, queues: Sequence[str], count: int) -> None:
        options = ["TIMEOUT", str(round(WAIT * 1000)), "COUNT", str(count), "WITHCOUNTERS"]
        words = ["GETJOB", *options, "FROM", *queues]
        # The server reads `FROM pattern NAME` as a pattern, unless a third word follows.
        words += queues[1:] if len(queues) == 2 and queues[0].lower() == "pattern" else []
        request = Request(words, WAIT + self._pool.reply_timeout)
        with suppress(DisqueError):  # The GETJOB meets an outage too.
            self._disque._run(_reach.move_if_due(self._pool, skips_silent=True))
        if self._link and (self._pool.needs_refresh(self._link) or self._pool.is_outdated(self._link)):
            self._pool.release(self._detach())
        while self._request is None:
            if self._link is None:
                self._link = self._disque._run(self._pool.acquire())
                self.descriptor = _sockets.descriptor_of(self._link.connection)
                if self._failures:
                    self._on_failover()
            try:
                self._disque._wire.send(self._link.connection, request.payload)
                self._request, self._deadline = request, time.monotonic() + request.limit
            except ConnectionFailed as error:
                self._fail(error)

    def read(self, timeout: float = 0) -> None:
        """Move the reply into `jobs`, if it arrives within `timeout` seconds."""
        if self._link is None:
            return
        if self._request is None:
            if self._disque._wire.is_stale(self._link.connection):
                self._pool.drop(self._detach())
            return
        try:
            if not self._disque._wire.receive(self._link.connection, self._request, timeout):
                return
            self._take(self._request)
        except (ConnectionFailed, DisqueError) as error:
            return self._fail(error)
        self._request, self._deadline, self._failures = None, math.inf, 0

    def cancel(self) -> list[str]:
        """End the open GETJOB. Return the IDs of the undelivered jobs."""
        if self._link:
            request = self._request
            link = self._detach()
            if request:
                self._finish(link, request)
            else:
                self._pool.release(link)
        ids = [job.id for job in self.jobs]
        self.jobs.clear()
        return ids

    def _take(self, request: Request) -> None:
        self.jobs.extend(filter(self._admit, map(to_job, request.result() or [])))

    def _finish(self, link: Link, request: Request) -> None:
        """Closing the socket could discard a reply. After a half-close, the server sends the reply or hangs up."""
        try:
            with suppress(ConnectionFailed, DisqueError, OSError):
                # `SSLSocket.shutdown` would also turn decryption off.
                socket.socket.shutdown(link.connection.socket, socket.SHUT_WR)
                if self._disque._wire.receive(link.connection, request, request.limit):
                    self._take(request)
                else:
                    self._pool.topology.mark_failed(link.address, link.node_id)
        finally:
            self._pool.drop(link)

    def _detach(self) -> Link:
        assert self._link is not None and self.descriptor is not None
        self._unwatch(self.descriptor)
        link, self._link, self._request, self.descriptor, self._deadline = self._link, None, None, None, math.inf
        return link

    def _fail(self, error: Exception) -> None:
        link = self._detach()
        self._pool.fail(link)
        self._failures += 1
        if self._failures >= ATTEMPTS:
            self._failures = 0
            raise ConnectionFailed(f"{link.address}: {error}") from None
        log.warning("fetching from %s failed, reconnecting: %s", link.address, error)
