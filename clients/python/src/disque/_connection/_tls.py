"""Keeps the TLS contexts that redis-py builds.

It keeps one at most while a connection uses it. Building another reads all the system's certificates, which on a busy
machine takes longer than a call may wait for a node.
"""

import os
import socket
import ssl
from collections.abc import Mapping
from typing import Any

import redis
import redis.asyncio

_FILE_OPTIONS = ("ssl_ca_certs", "ssl_ca_path", "ssl_certfile", "ssl_keyfile")

#: For each set of options, the versions of its files and the context that was built from them.
_contexts: dict[str, tuple[object, ssl.SSLContext]] = {}


class _Slot:
    """The place of the context for a connection's options. It is empty after a file has changed, as at a renewal."""

    def __init__(self, arguments: Mapping[str, Any]) -> None:
        defaults = ssl.get_default_verify_paths()
        self._options = repr(sorted(item for item in arguments.items() if item[0].startswith("ssl_")))
        self._versions = [
            _version(path) for path in (*map(arguments.get, _FILE_OPTIONS), defaults.cafile, defaults.capath)
        ]

    def get(self) -> ssl.SSLContext | None:
        versions, context = _contexts.get(self._options, (None, None))
        return context if versions == self._versions else None

    def set(self, context: ssl.SSLContext) -> None:
        _contexts[self._options] = self._versions, context


def _version(path: str | None) -> object:
    try:
        status = os.stat(path or "")
    except OSError:
        return None
    return status.st_dev, status.st_ino, status.st_ctime_ns, status.st_size


class Connection(redis.SSLConnection):
    def __init__(self, **arguments: Any) -> None:
        super().__init__(**arguments)
        self._slot = _Slot(arguments)

    def _wrap_socket_with_ssl(self, sock: socket.socket) -> ssl.SSLSocket:
        # redis-py checks OCSP in this method too.
        if (context := self._slot.get()) and not (self.ssl_validate_ocsp or self.ssl_validate_ocsp_stapled):
            sock.settimeout(self.socket_connect_timeout)
            wrapped = context.wrap_socket(sock, server_hostname=self.host)
            wrapped.settimeout(self.socket_timeout)
        else:
            wrapped = super()._wrap_socket_with_ssl(sock)  # type: ignore[no-untyped-call]
            self._slot.set(wrapped.context)
        return wrapped


class AsyncConnection(redis.asyncio.SSLConnection):
    def __init__(self, **arguments: Any) -> None:
        super().__init__(**arguments)
        self._slot = _Slot(arguments)

    def _connection_arguments(self) -> Mapping[str, Any]:
        self.ssl_context.context = self._slot.get()
        self._slot.set(self.ssl_context.get())
        return super()._connection_arguments()
