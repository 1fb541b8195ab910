"""A descriptor that makes an event loop return from its wait."""

import _socket
import socket
import weakref
from contextlib import suppress


class Wakeup:
    """Is readable from `set` until `clear`. Any thread may call them, also under gevent."""

    def __init__(self) -> None:
        # gevent's sockets belong to one thread, and Windows cannot wait for a pipe.
        self._reader, self._writer = (_socket.socket(fileno=end.detach()) for end in socket.socketpair())
        for end in (self._reader, self._writer):
            end.setblocking(False)
            # An explicit `close` could free the descriptor while another thread writes to it.
            weakref.finalize(self, end.close).atexit = False
        self.descriptor = self._reader.fileno()

    def set(self) -> None:
        with suppress(BlockingIOError):  # It is readable already.
            self._writer.send(b"\0")

    def clear(self) -> None:
        with suppress(BlockingIOError):
            self._reader.recv(1 << 16)
