"""Lets calls fail at once after one has found no node, so that a web server's threads do not all end up waiting.

Background threads watch the silent nodes meanwhile. The first answer of any node ends the outage.
"""

import os
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import suppress

import redis

from .._nodes import Address
from .._wire import BlockingWire
from ..errors import Loading
from ._protocol import Call, ConnectionFailed, Request

#: Seconds that a probe waits for a connection, and for its reply. A failure within half of that is a refusal.
PROBE_TIMEOUT = 3.0
#: Calls wait for the probes during the first so many seconds, in which a healthy node answers.
FIRST_ANSWERS = 0.1
#: Seconds without a call after which an outage is forgotten, and its probes end.
FORGET_AFTER = 10.0


class Outage:
    """Tracks a period in which no node answers, and probes the silent addresses.

    It takes no lock, and does not outlast a fork, which its threads do not either.
    """

    def __init__(self, on_answer: Callable[[Address], None]) -> None:
        self._on_answer = on_answer
        self._pid = os.getpid()
        self._began = self._last_call = time.monotonic()
        self._has_ended = False
        #: The addresses that are being probed. Calls skip them, and themselves try those that refuse connections.
        self.silent: dict[Address, threading.Thread] = {}
        #: Why each address failed when the outage began.
        self.causes: dict[Address, str] = {}

    def is_over(self) -> bool:
        return self._has_ended or self._pid != os.getpid() or time.monotonic() - self._last_call > FORGET_AFTER

    def skipped(self) -> dict[Address, str]:
        """The addresses that calls skip, each with the reason. It names the cause, which may be a wrong certificate."""
        causes = {
            address: f": {self.causes[address]}" if address in self.causes else "" for address in list(self.silent)
        }
        return {address: f"it has not answered lately{cause}" for address, cause in causes.items()}

    def end(self) -> None:
        self._has_ended = True

    def probe(self, addresses: Iterable[Address]) -> None:
        for address in addresses:
            thread = threading.Thread(target=self._watch, args=[address], name="disque-probe", daemon=True)
            if self.silent.setdefault(address, thread) is thread:
                try:
                    thread.start()
                except RuntimeError:  # The interpreter is shutting down, or has too many threads.
                    del self.silent[address]

    def join(self) -> Call[None]:
        """Note that a call has met the outage."""
        self._last_call = time.monotonic()
        while self.silent and not self._has_ended and time.monotonic() < self._began + FIRST_ANSWERS:
            yield "sleep", FIRST_ANSWERS / 10

    def _watch(self, address: Address) -> None:
        try:
            while not self.is_over():
                started = time.monotonic()
                if _answers(address):
                    return self._on_answer(address)
                if time.monotonic() - started < PROBE_TIMEOUT / 2:
                    return None
        finally:
            del self.silent[address]


def _answers(address: Address) -> bool:
    wire, request = BlockingWire(PROBE_TIMEOUT, PROBE_TIMEOUT), Request(["HELLO"], PROBE_TIMEOUT)
    with suppress(ConnectionFailed, redis.RedisError):
        connection = wire.open(address)
        try:
            wire.exchange(connection, [request])
        finally:
            wire.drop(connection)
    return request.is_finished and not isinstance(request.error, Loading)
