"""The sockets and streams of redis-py's connections. No other module uses the private attributes that hold them."""

import asyncio

import redis
from redis.asyncio import Connection as AsyncConnection

from ..errors import DisqueError
from ._stream import Stream


def check(connection: redis.Connection | AsyncConnection) -> None:
    """Call this before connecting. Deadlines and forks are not safe without access to the socket."""
    for name in ("_reader", "_writer") if isinstance(connection, AsyncConnection) else ("_sock",):
        if not hasattr(connection, name):
            raise DisqueError(
                f"redis-py {redis.__version__} is not supported, because its connections have no {name}: "
                "upgrade disque-client, or install an older version of redis"
            )


def stream_of(connection: redis.Connection) -> Stream:
    """Take over a blocking connection that has just been opened."""
    assert connection._sock is not None
    return Stream(connection, connection._sock)


def reader_of(connection: object) -> asyncio.StreamReader | None:
    return getattr(connection, "_reader", None)


def writer_of(connection: object) -> asyncio.StreamWriter | None:
    return getattr(connection, "_writer", None)


def descriptor_of(connection: object) -> int:
    """The file descriptor of a connection of either kind, or -1 if it is closed."""
    if isinstance(connection, Stream):
        return connection.socket.fileno()
    writer = writer_of(connection)
    stream = writer.get_extra_info("socket") if writer and not writer.is_closing() else None
    return -1 if stream is None else stream.fileno()


def mark_closed(connection: AsyncConnection) -> None:
    connection._reader = connection._writer = None
