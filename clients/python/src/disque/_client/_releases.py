"""Leaves out an option that servers of 0.12.0 lack, while the client knows such a server."""

from collections.abc import Callable

from .._connection._protocol import Call
from .._nodes import Topology
from ..errors import Refused


def with_option[T](topology: Topology, option: str, send: Callable[[list[str]], Call[T]]) -> Call[T]:
    """Call `send` with the option, or with none. A connection's first command precedes its version check."""
    if not topology.needs_ttl():
        try:
            return (yield from send([option]))
        except Refused:
            if not topology.needs_ttl():
                raise
    return (yield from send([]))
