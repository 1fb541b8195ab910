"""A blocking connection. redis-py opens it and logs in, and hiredis parses its replies.

redis-py's own reading takes longer, and with hiredis it loses a reply that the end of a TLS connection follows.
"""

import select
import socket
import ssl
from typing import Any

import hiredis
import redis
from redis.connection import DefaultParser

#: Stands for a reply that has not arrived.
NO_REPLY: Any = object()
_READ_BYTES = 1 << 16
_WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)


class Stream:
    """Its methods raise `OSError` or `redis.RedisError`. One thread may use it at a time."""

    def __init__(self, connection: redis.Connection, opened: socket.socket) -> None:
        self.socket = opened
        self._connection = connection
        self._default_timeout = self._timeout = opened.gettimeout()
        self._reader = hiredis.Reader(
            protocolError=redis.InvalidResponse, replyError=DefaultParser.parse_error, notEnoughData=NO_REPLY
        )
        self._readable = select.poll() if hasattr(select, "poll") else None
        if self._readable:
            self._readable.register(opened, select.POLLIN)

    def send(self, payload: bytes, timeout: float | None = None) -> None:
        """`None` is the connection's timeout."""
        self._set_timeout(timeout)
        self.socket.sendall(payload)

    def receive(self, timeout: float) -> Any:
        """Return the next reply, or `NO_REPLY` if nothing arrives in time. An error reply is returned as an exception.

        Once a reply has begun, silence for the connection's timeout raises `TimeoutError`.
        """
        has_begun = False
        while (reply := self._reader.gets()) is NO_REPLY:
            self._set_timeout(None if has_begun else timeout)
            try:
                data = self.socket.recv(_READ_BYTES)
            except _WOULD_BLOCK:
                break
            except TimeoutError as error:
                if has_begun or error.errno:  # With a number, the kernel has given the connection up.
                    raise
                break
            if not data:
                raise redis.ConnectionError("Connection closed by server.")
            self._reader.feed(data)
            has_begun = True
        return reply

    def may_be_readable(self) -> bool:
        """This is quicker than a read that finds nothing."""
        return not self._readable or self._reader.has_data() or bool(self._readable.poll(0))

    def close(self) -> None:
        self._connection.disconnect()  # type: ignore[no-untyped-call]
        self._readable = None

    def _set_timeout(self, timeout: float | None) -> None:
        if (wanted := self._default_timeout if timeout is None else timeout) != self._timeout:
            self.socket.settimeout(wanted)
            self._timeout = wanted
