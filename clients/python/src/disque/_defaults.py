"""Reads queue policies for workers, and sends the defaults of tasks in the form that the server knows."""

import math
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, cast

from ._client._options import DEFAULT_TYPES, parse_duration, seconds
from ._client._plan import Plan
from ._connection._protocol import Call, to_text
from ._nodes import Topology
from .errors import Refused, ReplyLost

#: Seconds for which a queue's policy is cached.
POLICY_CACHE = 10.0
#: For so many queues at most, a client remembers something. A task can have a queue for each of its customers.
CACHED_QUEUES = 1000
#: Seconds that a job may wait after its delay on a server of 0.12.0.
OLD_SERVER_TTL = 30 * 86_400


class ThirtyDays(float):
    """An `OldServerTtl` that is being sent."""


class QueuePolicies:
    """Caches the policy fields that are set for each queue."""

    def __init__(self, command: Callable[..., Call[Any]], topology: Topology) -> None:
        self._command = command
        self._topology = topology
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

    def with_defaults[Options: Mapping[str, Any], T](
        self, queue: str, options: Options, send: Callable[[Options], Call[T]]
    ) -> Call[T]:
        """Call `send` with the options, in which a server of 0.12.0 must find no default."""
        call = self._send_defaults(queue, options, send) if Plan.of(options).has_defaults else send(options)
        return call if options.get("cost") is None else self.explaining_cost(call)

    def explaining_cost[T](self, call: Call[T]) -> Call[T]:
        """A server of 0.12.0 takes a cost for a syntax error."""
        try:
            return (yield from call)
        except Refused as error:
            if error.code == "ERR" and "syntax error" in str(error) and self._topology.needs_ttl():
                raise Refused("a job with a cost needs servers of 0.13.0 or later; upgrade them") from None
            raise

    def _send_defaults[Options: Mapping[str, Any], T](
        self, queue: str, options: Options, send: Callable[[Options], Call[T]]
    ) -> Call[T]:
        if not self._topology.needs_ttl_at:
            with suppress(ReplyLost):  # The handshake shows the version.
                yield from self._command(["HELLO"], repeatable=True)
        if not self._topology.needs_ttl():
            try:
                return (yield from send(options))
            except Refused as error:  # It may have gone to an older node, which the client has only now met.
                if error.code != "ERR" or not self._topology.needs_ttl():
                    raise
        return (yield from send(cast(Options, _for_old_server(options, (yield from self.of(queue))))))


def _for_old_server(options: Mapping[str, Any], policy: Mapping[str, str]) -> dict[str, Any]:
    """Turn the defaults that the policy leaves into the job's own options. Attempts and backoff are left to workers."""
    stated = {name: value for name, value in options.items() if not isinstance(value, DEFAULT_TYPES)}
    left = {
        name: float(options[name]) for name in {"keep", "ttl", "retry"} & options.keys() - stated.keys() - policy.keys()
    }
    ttl = seconds(stated.get("ttl") or parse_duration(policy.get("ttl", ""))) or math.inf
    if "ttl" in left:
        left["ttl"] = ThirtyDays(left["ttl"])
    if "retry" in left:
        left["retry"] = min(left["retry"], max(1, ttl / 10))
    if policy.get("retry") in ("0", "0s") and stated.get("retry") is None:
        stated |= {"retry": 0, "replicate": stated.get("replicate") or 1}  # Such a job is not sent again.
    return left | stated
