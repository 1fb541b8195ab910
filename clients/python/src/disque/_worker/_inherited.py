"""Keeps the application's connections out of forked worker processes.

Processes that share a database connection read each other's replies, so a task can get another task's rows.
"""

import gc
import os
import socket
import stat
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from .._connection import _fork

#: Seconds in which a pool that connects from a background thread is expected to open its first socket.
POOL_STARTUP = 0.5
_SQLITE_HEADER = b"SQLite format 3\0"
#: From netinet/tcp.h and netinet/tcp_fsm.h of macOS. The first byte of the option's value is the socket's state.
_TCP_CONNECTION_INFO, _TCPS_LISTEN = 0x106, 1


class _Socket(NamedTuple):
    descriptor: int
    is_listening: bool
    #: The address of the other end, if it has one.
    peer: object


def connections() -> dict[int, object]:
    """The application's open connections: the address of the peer, by file descriptor."""
    return {each.descriptor: each.peer for each in _stream_sockets() if each.peer}


def is_listening(descriptor: int) -> bool:
    with suppress(OSError):
        return bool((found := _inspect(descriptor)) and found.is_listening)
    return False


def needs_fresh_processes() -> bool:
    """Whether worker processes should import the application themselves instead of being forked from this one."""
    if any(each.is_listening for each in _stream_sockets()):
        return False  # Only the first process could bind the port, as for a metrics server.
    if _is_macos():
        return True  # Its system libraries can crash in a forked process, as when urllib looks up the proxies.
    if (gevent := sys.modules.get("gevent.monkey")) and gevent.is_module_patched("threading"):
        return True  # The supervisor's threads would be greenlets, which run on in a forked process.
    close_django_connections()
    until = time.monotonic() + (POOL_STARTUP if threading.active_count() > 1 else 0)
    while not (connections() or any(map(_is_sqlite_file, _descriptors()))):
        if time.monotonic() >= until:
            return False
        time.sleep(0.01)
    return True


def close_django_connections() -> None:
    """Close Django's database connections and pools, which it opens again on demand. Call this before forking."""
    if (database := sys.modules.get("django.db")) and sys.modules["django.conf"].settings.configured:
        for connection in database.connections.all(initialized_only=True):
            connection.close()
            # The `pool` property would create a pool.
            if connection.alias in getattr(connection, "_connection_pools", ()):
                connection.close_pool()


def disconnect() -> None:
    """Cut this process off from the connections that it has inherited, without affecting their other owners."""
    for descriptor in connections():
        # The descriptor stays in use, because the connection object will write to it and close it.
        ended, other = socket.socketpair()
        with ended, other:
            os.dup2(ended.fileno(), descriptor, inheritable=False)
    if sqlalchemy := sys.modules.get("sqlalchemy.engine"):
        # `isinstance` would evaluate lazy proxy objects.
        for engine in [each for each in gc.get_objects() if issubclass(type(each), sqlalchemy.Engine)]:
            if isinstance(engine.pool, sys.modules["sqlalchemy.pool"].QueuePool):
                engine.pool = engine.pool.recreate()


def _descriptors() -> list[int]:
    for directory in ("/proc/self/fd", "/dev/fd"):
        with suppress(OSError):
            return [int(name) for name in os.listdir(directory)]
    return list(range(1024))


def _stream_sockets() -> Iterator[_Socket]:
    """The standard streams, which may be sockets, and this package's own connections are left out."""
    own = _fork.descriptors()
    standard = {_inode(descriptor) for descriptor in range(3)}
    for descriptor in _descriptors():
        with suppress(OSError):
            if descriptor in own or _inode(descriptor) in standard:
                continue
            if found := _inspect(descriptor):
                yield found


def _inspect(descriptor: int) -> _Socket | None:
    if not stat.S_ISSOCK(os.fstat(descriptor).st_mode):
        return None
    # With a default timeout, making a socket object would switch the application's socket to non-blocking mode.
    was_blocking = os.get_blocking(descriptor)
    with socket.socket(fileno=os.dup(descriptor)) as copy:
        os.set_blocking(descriptor, was_blocking)
        if copy.type != socket.SOCK_STREAM:
            return None
        try:
            return _Socket(descriptor, False, copy.getpeername())
        except OSError:
            if _accepts_connections(copy):
                return _Socket(descriptor, True, None)
            return _Socket(descriptor, False, None if copy.family == socket.AF_UNIX else "a host, still connecting")


def _accepts_connections(unconnected: socket.socket) -> bool:
    """macOS defines `SO_ACCEPTCONN`, but refuses to read it."""
    if not _is_macos():
        return bool(unconnected.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN))
    if unconnected.family == socket.AF_UNIX:
        return bool(unconnected.getsockname())
    return unconnected.getsockopt(socket.IPPROTO_TCP, _TCP_CONNECTION_INFO, 256)[0] == _TCPS_LISTEN


def _is_macos() -> bool:
    return sys.platform == "darwin"


def _inode(descriptor: int) -> tuple[int, int] | None:
    with suppress(OSError):
        status = os.fstat(descriptor)
        return status.st_dev, status.st_ino
    return None


def _is_sqlite_file(descriptor: int) -> bool:
    with suppress(OSError):
        return stat.S_ISREG(os.fstat(descriptor).st_mode) and os.pread(descriptor, 16, 0) == _SQLITE_HEADER
    return False
