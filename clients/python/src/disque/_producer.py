"""The clients with which tasks are enqueued: the one that their worker makes, and one of the other kind."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, TypeVar

from . import _async_client as aio
from . import client
from ._core import adds_task

C = TypeVar("C", client.Disque, aio.Disque)


class Producer:
    """It takes no lock, so it is safe across a fork. Clients connect on first use, so a spare one costs nothing."""

    def __init__(self, open: Callable[[], Any]) -> None:
        self._open = open
        self._clients: dict[type | None, Any] = {}

    def blocking(self) -> client.Disque:
        return self._client(client.Disque)

    def asyncio(self) -> aio.Disque:
        return self._client(aio.Disque)

    def add(self, queue: str, body: str, options: Mapping[str, Any]) -> str:
        previous = adds_task.set(True)
        try:
            return self.blocking().add(queue, body, **options)
        finally:
            adds_task.reset(previous)

    async def aadd(self, queue: str, body: str, options: Mapping[str, Any]) -> str:
        previous = adds_task.set(True)
        try:
            return await self.asyncio().add(queue, body, **options)
        finally:
            adds_task.reset(previous)

    def _client(self, kind: type[C]) -> C:
        own = self._clients.get(None) or self._clients.setdefault(None, self._open())
        if isinstance(own, kind):
            return own
        if kind not in self._clients:
            pool = own._core.pool
            other = kind(
                pool.topology,
                connect_timeout=pool.wire.connect_timeout,
                reply_timeout=pool.reply_timeout,
                rounds=pool.rounds,
                refresh=pool.refresh,
                pool_size=pool.connections,
            )
            self._clients.setdefault(kind, other)
        found: C = self._clients[kind]
        return found
