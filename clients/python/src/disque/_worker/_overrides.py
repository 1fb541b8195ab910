"""Sends a worker's commands through its client's public methods, which a subclass may override."""

from __future__ import annotations

import inspect
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from .. import _async_client, client
from .._client._options import AddOptions, Duration
from .._connection._pool import process_name
from .._connection._protocol import Call, T
from .._core import Core, completion, renewal
from .._nodes import Address
from .._results import JsonResult
from .._tasks import _conversion, _failure_text
from .._work import log
from ..errors import DisqueError
from ..jobs import Job

#: The methods as this package defines them. Calling one would only lead back to the `Core`.
_ORIGINALS = {each for kind in (client.Disque, _async_client.Disque) for each in vars(kind).values() if callable(each)}


class WorkerCore(Core):
    """Shares the state of a client's `Core`. An override whose parameters do not fit a worker's call is bypassed."""

    def __init__(self, client: Any) -> None:
        vars(self).update(vars(client._core))
        self.pool.name = process_name()
        self._client = client
        self._signatures: dict[str, inspect.Signature] = {}

    def _through(self, direct: Call[T], name: str, *arguments: object, **options: object) -> Call[T]:
        return self._call(direct, name, arguments, options) if self._is_overridden(name) else direct

    def has_own_ack(self) -> bool:
        return self._is_overridden("ack") or self._is_overridden("complete")

    def has_overrides(self) -> bool:
        return any(map(self._is_overridden, ("ack", "add", "complete", "enqueue", "nack", "working")))

    def _is_overridden(self, name: str) -> bool:
        return getattr(getattr(self._client, name), "__func__", None) not in _ORIGINALS

    def _call(self, direct: Call[T], name: str, arguments: Sequence[object], options: Mapping[str, object]) -> Call[T]:
        method = getattr(self._client, name)
        try:
            signature = self._signatures.get(name) or self._signatures.setdefault(name, _conversion.signature(method))
            signature.bind(*arguments, **options)
        except (TypeError, ValueError):
            pass
        else:
            result: T = yield "call", partial(method, *arguments, **options)
            return result
        return (yield from direct)

    def add(self, queue: str, body: str | bytes, timeout: float, options: AddOptions) -> Call[str]:
        return self._through(super().add(queue, body, timeout, options), "add", queue, body, **options)

    def fetch(self, queues: Sequence[str], count: int, timeout: float | None, lease: float | None) -> Call[list[Job]]:
        return self._through(super().fetch(queues, count, timeout, lease), "fetch", *queues, timeout=timeout)

    def ack(self, ids: Sequence[str], token: int, result: str | bytes | None = None) -> Call[int]:
        direct = super().ack(ids, token, result)
        if result is not None and not isinstance(result, JsonResult):
            return (yield from self._through(direct, "complete", *ids, result, token=token))
        # A handler that returns an object has always been acknowledged with `ack`.
        previous = completion.set(None if result is None else (ids[0], result))
        try:
            return (yield from self._through(direct, "ack", *ids, token=token))
        finally:
            completion.reset(previous)

    def nack(self, ids: Sequence[str], delay: Duration | None, reason: str | None, dead: bool, token: int) -> Call[int]:
        options = {"delay": delay, "reason": reason, "dead": dead or None, "token": token}
        given = {name: value for name, value in options.items() if value is not None}
        return self._through(super().nack(ids, delay, reason, dead, token), "nack", *ids, **given)

    def on_jobs(self, name: str, ids: Sequence[str], *, repeatable: bool = True) -> Call[int]:
        direct = super().on_jobs(name, ids, repeatable=repeatable)
        return self._through(direct, "enqueue", *ids) if name == "ENQUEUE" else direct

    def working(
        self, id: str, lease: float | None, token: int = 0, node: Address | None = None, progress: str | None = None
    ) -> Call[float]:
        direct = partial(super().working, id, lease, token, node, progress)
        previous = renewal.set((id, token, node, progress))
        try:
            return float((yield from self._through(direct(), "working", id, *([] if lease is None else [lease]))))
        except DisqueError:
            raise
        except Exception as error:
            text = "the client's `working` method failed, so job %s is renewed without it: %s"
            log.warning(text, id, _failure_text.headline(error))
        finally:
            renewal.reset(previous)
        return (yield from direct())
