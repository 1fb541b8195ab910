"""The senders of a worker's outboxes, which run between its start and stop hooks."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

lazy from ._child import Channel

#: Sends its keyword arguments to the supervisor.
Report = Callable[..., None]


class Senders:
    def __init__(self) -> None:
        self._senders: list[Callable[[Report | None], Any]] = []
        #: The process in which they have been started.
        self._running_in: int | None = None

    def add(self, sender: Callable[[Report | None], Any]) -> None:
        """`sender` returns a context manager of the worker's kind, within which it runs."""
        if self._running_in == os.getpid():
            raise RuntimeError("this outbox would send nothing: create it before its worker runs, or in on_start")
        self._senders.append(sender)

    @contextmanager
    def running(self, supervisor: Channel | None) -> Iterator[list[Any]]:
        """Yield the context managers, for the worker to enter."""
        self._running_in = os.getpid()
        try:
            yield [
                sender(partial(supervisor.send, "outbox", number=number) if supervisor else None)
                for number, sender in enumerate(self._senders)
            ]
        finally:
            self._running_in = None
