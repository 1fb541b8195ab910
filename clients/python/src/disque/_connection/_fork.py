"""Separates a forked child from its parent's connections, signal handlers and jobs.

This module takes no locks, because another thread could hold one at the fork.
"""

import os
import signal
import socket
from typing import Protocol
from weakref import WeakSet, WeakValueDictionary

from ._sockets import descriptor_of


class Resettable(Protocol):
    def _after_fork(self) -> None:
        """Discard the parent's state, without I/O."""


_resettables: WeakValueDictionary[int, Resettable] = WeakValueDictionary()
_connections: WeakSet[object] = WeakSet()
_signal_handlers: dict[int, tuple[object, bool]] = {}
#: Inherited connections stay referenced, because their finalizers would use the parent's event loop.
_abandoned: set[object] = set()


def reset_in_child(target: Resettable) -> None:
    """Call `target._after_fork()` in every child that is forked while `target` exists."""
    _resettables[id(target)] = target


def reset_signal_in_child(number: int, *, wakes_loop: bool = False) -> None:
    """Keep children from inheriting the current handler of a signal. `wakes_loop`: asyncio installed it."""
    _signal_handlers[number] = (signal.getsignal(number), wakes_loop)


def abandon_in_child(connection: object) -> None:
    """Call `abandon` on this redis-py connection in every child."""
    _connections.add(connection)


def abandon(connection: object) -> None:
    """Release an inherited redis-py connection without affecting the parent.

    Closing an asyncio connection would end the TLS session and remove the socket from the shared epoll set. Leaving it
    open would hide the parent's disconnect from the server. So the descriptor is redirected to an unconnected socket,
    which also keeps its number from being reused while the connection object refers to it.
    """
    if connection in _abandoned:
        return
    _abandoned.add(connection)
    descriptor = descriptor_of(connection)
    if descriptor >= 0:
        with socket.socket(socket.AF_UNIX) as placeholder:
            os.dup2(placeholder.fileno(), descriptor, inheritable=False)


def descriptors() -> set[int]:
    """The file descriptors of this package's connections."""
    return {descriptor_of(connection) for connection in list(_connections)}


def _after_fork() -> None:
    while _signal_handlers:
        number, (handler, wakes_loop) = _signal_handlers.popitem()
        if signal.getsignal(number) is handler:
            if wakes_loop:
                # Otherwise the child's signals reach the parent's event loop.
                signal.set_wakeup_fd(-1)
            signal.signal(number, signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL)
    for connection in list(_connections):
        abandon(connection)
    for target in list(_resettables.values()):
        target._after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
