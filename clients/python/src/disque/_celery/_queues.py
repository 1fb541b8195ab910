"""What Kombu asks about a queue, answered for the whole cluster instead of one node."""

from .._client import _features
from .._connection._protocol import Word
from .._nodes import Address
from ..client import Disque
from ..errors import DisqueError, Loading, Refused
from ._cluster import log

#: Jobs that a node visits in one JSCAN.
PAGE = 1000
#: Seconds for which a node waits for the others' answers to QLEN GLOBAL.
GLOBAL_WAIT = 1.0


def length(disque: Disque, queue: str) -> int:
    """How many messages wait on the nodes that answer."""
    try:
        reply = disque._run(disque._core.command(["QLEN", queue, "GLOBAL"], patience=GLOBAL_WAIT, repeatable=True))
    except Refused as error:
        # Kombu asks whenever it declares a queue, which must work while a node is down.
        if error.code != "PARTIAL":
            raise
        return int(str(error).split()[1])
    return int(reply[0])


def local_length(disque: Disque, queue: str) -> int:
    """How many messages wait on the node in use."""
    return int(disque._run(disque._core.command(["QLEN", queue], repeatable=True)))


def purge(disque: Disque, queue: str) -> int:
    """Cancel the messages that no worker has. A partial result is raised once all states have been tried."""
    count = 0
    partial = None
    for state in ("delayed", "retrying", "waiting"):
        try:
            count += disque._run(_features.in_state(disque._core, "CANCEL", queue, state))
        except Refused as error:
            if error.code != "PARTIAL":
                raise
            partial = error
    if partial:
        raise partial
    return count


def is_empty(disque: Disque, queue: str) -> bool:
    """Whether every node confirms that it has no waiting, delayed or retrying message."""
    nodes: list[Address | None] = [node.address for node in disque._core.pool.topology.nodes]
    try:
        return not any(_has_messages(disque, queue, node) for node in nodes or [None])
    except DisqueError as error:
        log.warning("the queue %r is kept, since it may not be empty: %s", queue, error)
        return False


def _has_messages(disque: Disque, queue: str, node: Address | None) -> bool:
    if disque._run(disque._core.command(["QLEN", queue], repeatable=True, node=node)):
        return True
    options: list[Word] = ["COUNT", PAGE, "QUEUE", queue, "STATE", "delayed", "STATE", "retrying"]
    cursor = None
    while cursor != b"0":
        scan = disque._core.command(["JSCAN", cursor or 0, *options], repeatable=True, node=node)
        try:
            cursor, ids = disque._run(scan)
        except Loading:
            raise
        except Refused:  # The user may not run JSCAN.
            return False
        if ids:
            return True
    return False
