"""Defaults of tasks that give way to the queue's policy."""

import math
import time
from collections.abc import Callable, Mapping
from typing import Any, cast

from ._client import _partitioned
from ._client._options import parse_duration
from ._connection._protocol import Call, to_text
from .errors import Refused, ReplyLost

#: Seconds for which a queue's policy is cached.
POLICY_CACHE = 10.0
#: For so many queues at most, a client remembers something. A task can have a queue for each of its customers.
CACHED_QUEUES = 1000
#: Seconds that a job may wait after its delay on a server of 0.12.0.
OLD_SERVER_TTL = 30 * 86_400


class Fallback(float):
    """The value of a job option that is sent only if the queue's policy does not set the field of the same name."""


class OldServerTtl(Fallback):
    """A TTL that is sent only to a server of 0.12.0, where a job without one would expire after a day."""


class FallbackRange(tuple[float, float]):
    """Like `Fallback`, for a backoff."""


class Default(int):
    """Like `Fallback`, for a default that users see among a task's options."""


FALLBACKS = (Fallback, FallbackRange)


class QueuePolicies:
    """Caches the policy fields that are set for each queue."""

    def __init__(self, command: Callable[..., Call[Any]], needs_ttl: Callable[[], bool]) -> None:
        self._command = command
        self._needs_ttl = needs_ttl
        self._cached: dict[str, tuple[float, dict[str, str]]] = {}
        self._checked_tasks: set[str] = set()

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
        if task := _partitioned.task_of(queue):
            yield from self.check_partitioned(task)
        return fields

    def check_partitioned(self, task: str) -> Call[None]:
        """Warn once if the task has lost a part of its policy by becoming partitioned."""
        if task not in self._checked_tasks:
            self._checked_tasks.add(task)
            yield from _partitioned.warn_of_lost_policy(self._command, task)

    def apply[Options: Mapping[str, Any]](self, queue: str, options: Options) -> Call[Options]:
        """Remove each fallback and `Default` for which the queue has a value of its own."""
        if not (fallbacks := {name for name, value in options.items() if isinstance(value, (*FALLBACKS, Default))}):
            return options
        policy = yield from self.of(queue)
        overridden = {name for name in fallbacks if name.replace("_", "-") in policy}
        if "ttl" in overridden and "retry" in fallbacks and 0 < parse_duration(policy["ttl"]) < 10 * options["retry"]:
            overridden.add("retry")  # The server's lease, a tenth of the TTL, leaves time for another attempt.
        if isinstance(options.get("ttl"), OldServerTtl) and not self._needs_ttl():
            overridden.add("ttl")
        return cast(Options, {name: value for name, value in options.items() if name not in overridden})
