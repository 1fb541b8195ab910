"""Gives an asyncio client separate connections in each event loop, because a connection works only in its own."""

import asyncio
import os
from collections.abc import AsyncGenerator
from contextlib import suppress
from typing import NamedTuple

from ._core import Core


class _Entry(NamedTuple):
    core: Core
    #: A loop has no hook for its end, but `asyncio.run` closes the generators that have begun in it.
    finalizer: AsyncGenerator[None]
    pid: int


class LoopCores:
    """Gives an asyncio client one `Core` for each event loop.

    All cores share the settings and the known nodes of `template`, which never connects.
    """

    def __init__(self, template: Core) -> None:
        self._template = template
        self._by_loop: dict[asyncio.AbstractEventLoop, _Entry] = {}
        self._is_closed = False

    def __reduce__(self) -> tuple[object, ...]:
        return LoopCores, (self._template,)

    def current(self) -> Core:
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            return self._template
        return (self._by_loop.get(loop) or self._add(loop)).core

    def close(self) -> None:
        self._is_closed = True
        for loop, entry in list(self._by_loop.items()):
            if loop is asyncio.get_running_loop() or not loop.is_running() or entry.pid != os.getpid():
                entry.core.pool.close()
            else:
                with suppress(RuntimeError):  # It has just ended.
                    loop.call_soon_threadsafe(entry.core.pool.close)

    def _add(self, loop: asyncio.AbstractEventLoop) -> _Entry:
        for other in list(self._by_loop):
            if other.is_closed() and (ended := self._by_loop.pop(other, None)):
                ended.core.pool.close()
        core = self._template.sibling()
        if self._is_closed:
            core.pool.close()
        entry = self._by_loop[loop] = _Entry(core, _close_at_end(core), os.getpid())
        with suppress(StopIteration):
            entry.finalizer.asend(None).send(None)
        return entry


async def _close_at_end(core: Core) -> AsyncGenerator[None]:
    try:
        yield
    finally:
        core.pool.close()
