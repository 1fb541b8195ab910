"""Shares SIGTERM and SIGINT between asyncio workers and the application that runs them, such as a web server."""

import asyncio
import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from types import FrameType
from typing import Any

from .._connection import _fork
from . import _inherited
from ._child import StopRequests

#: Seconds that an application without a signal handler gets to close its servers, after its workers have stopped.
LINGER = 3.0


@dataclass
class _Handler:
    """Tells all workers, and then the application's own handler."""

    previous: Any
    listeners: list[StopRequests]
    pid: int
    is_unhandled: bool = False
    #: What the application's handler raised, such as `SystemExit`. It must wait until the jobs have ended.
    deferred: BaseException | None = None

    def __call__(self, number: int, frame: FrameType | None) -> None:
        for requests in self.listeners:
            requests.on_signal(number)
        if _is_default(self.previous):
            self.is_unhandled = True
        elif callable(self.previous):
            try:
                self.previous(number, frame)
            except BaseException as error:
                if not self.listeners:
                    raise
                self.deferred = error


@contextmanager
def shared(requests: StopRequests) -> Iterator[None]:
    """`loop.add_signal_handler` would replace the application's handler. This way the loop still calls that."""
    is_main = threading.current_thread() is threading.main_thread()
    handlers = {number: _install(number, requests) for number in requests.signals if is_main}
    requests.unblock()
    try:
        yield
    finally:
        for number, handler in handlers.items():
            handler.listeners.remove(requests)
            current: object = signal.getsignal(number)
            if not handler.listeners and current is handler:
                signal.signal(number, signal.SIG_DFL if handler.previous is None else handler.previous)
    for number, handler in handlers.items():
        if handler.deferred and not handler.listeners:
            raise handler.deferred
        if handler.is_unhandled and not handler.listeners and not requests.is_supervised:
            asyncio.get_running_loop().call_later(LINGER, _end_if_serving, number)


def _install(number: int, requests: StopRequests) -> _Handler:
    handler: Any = signal.getsignal(number)
    if not (isinstance(handler, _Handler) and handler.pid == os.getpid()):
        # A child has inherited its supervisor's handler.
        handler = _Handler(signal.SIG_DFL if requests.is_supervised else handler, [], os.getpid())
        signal.signal(number, handler)
        _fork.reset_signal_in_child(number, wakes_loop=True)
    assert isinstance(handler, _Handler)
    handler.listeners.append(requests)
    return handler


def _is_default(handler: object) -> bool:
    """`asyncio.run` has its own default for SIGINT, which would cancel the worker."""
    is_runner = getattr(getattr(handler, "func", None), "__module__", None) == "asyncio.runners"
    return is_runner or handler in (signal.SIG_DFL, signal.default_int_handler)


def _end_if_serving(number: int) -> None:
    """Without the worker, the signal would have ended the process. A program that only cleans up is left to finish."""
    if _is_serving(asyncio.get_running_loop()) and _is_default(signal.getsignal(number)):
        signal.raise_signal(number)
        if number == signal.SIGTERM:  # The first process of a container ignores it.
            raise SystemExit(128 + number)


def _is_serving(loop: asyncio.AbstractEventLoop) -> bool:
    # A loop does not list its servers.
    selector = getattr(loop, "_selector", None)
    return any(map(_inherited.is_listening, selector.get_map() if selector else ()))
