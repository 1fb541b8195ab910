"""Reads queue policies for workers."""

import math
import time
from collections.abc import Callable
from typing import Any

from ._connection._protocol import Call, to_text
from .errors import Refused, ReplyLost

#: Seconds for which a queue's policy is cached.
POLICY_CACHE = 10.0
#: For so many queues at most, a client remembers something. A task can have a queue for each of its customers.
CACHED_QUEUES = 1000


class QueuePolicies:
    """Caches the policy fields that are set for each queue."""

    def __init__(self, command: Callable[..., Call[Any]]) -> None:
        self._command = command
        self._cached: dict[str, tuple[float, dict[str, str]]] = {}

    def of(self, queue: str) -> Call[dict[str, str]]:
        until, fields = self._cached.get(queue, (0.0, {}))
        if time.monotonic() < until:
            return fields
        if len(self._cached) >= CACHED_QUEUES:
            self._cached.clear()
        try:
            rows = yield from self._command(["QCONF", "GET", queue], repeatable=True)
        except ReplyLost:
            return fields
        except Refused as error:
            if error.code == "NOPERM":
                self._cached[queue] = math.inf, {}
            return fields
        fields = {to_text(name): to_text(value) for name, value, origin in rows if origin != b"default"}
        self._cached[queue] = time.monotonic() + POLICY_CACHE, fields
        return fields
