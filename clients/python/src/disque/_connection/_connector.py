"""Opens connections within the deadline of a call.

An attempt goes on after its time is up, because the node may be healthy and only DNS slow. The same call or a later
one then uses its connection, so a client waits for slow DNS once.
"""

import asyncio
import os
import time
from collections.abc import Callable
from concurrent import futures
from contextlib import suppress
from typing import Any

from .._nodes import Address
from ._deadline import STEP, Budget
from ._protocol import Call, ConnectionFailed

Attempt = futures.Future[Any] | asyncio.Future[Any]


class Connector:
    """Opens connections, and keeps the attempts that outlast their call.

    It takes no lock: whoever removes an attempt from `_late` owns it.
    """

    def __init__(self, start: Callable[[Address], Attempt], drop: Callable[[Any], None]) -> None:
        self._start = start
        self._drop = drop
        self._by_process: dict[int, dict[Address, Attempt]] = {}

    @property
    def _late(self) -> dict[Address, Attempt]:
        return self._by_process.setdefault(os.getpid(), {})

    def connected(self) -> list[Address]:
        """The addresses whose attempts have succeeded late."""
        return [address for address, attempt in self._late.copy().items() if _has_succeeded(attempt)]

    def open(self, address: Address, budget: Budget, *, is_direct: bool) -> Call[Any]:
        """Return a connection. Unless it must be to this node, give up as soon as another one is `connected`."""
        attempt, began = self._late.pop(address, None), time.monotonic()
        if attempt is None or (attempt.done() and not _has_succeeded(attempt)):
            if not budget.is_limited:
                return (yield "open", address)
            attempt = self._start(address)
        try:
            while not attempt.done() and budget.remaining() > 0 and (is_direct or not self.connected()):
                before = time.monotonic()
                yield "wait", attempt, min(STEP, budget.remaining())
                # The attempt makes no progress while the event loop is blocked, or another thread holds the GIL.
                budget.extend(max(0, time.monotonic() - before - 2 * STEP))
        except BaseException:
            self._discard(attempt)
            raise
        if attempt.done():
            return attempt.result()
        # This retrieves the exception, which asyncio would otherwise log.
        attempt.add_done_callback(_has_succeeded)
        if is_direct or self._late.setdefault(address, attempt) is not attempt:
            self._discard(attempt)
        raise ConnectionFailed(f"no answer in {time.monotonic() - began:.2g} s")

    def discard_late(self) -> None:
        for address in list(self._late):
            if attempt := self._late.pop(address, None):
                self._discard(attempt)

    def _discard(self, attempt: Attempt) -> None:
        if not attempt.done():
            attempt.add_done_callback(self._discard)
            with suppress(RuntimeError):  # Its event loop is closed.
                attempt.cancel()
        elif _has_succeeded(attempt):
            self._drop(attempt.result())


def _has_succeeded(attempt: Attempt) -> bool:
    return attempt.done() and not attempt.cancelled() and attempt.exception() is None
