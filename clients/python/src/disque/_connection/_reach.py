"""Moves a client to the node that reaches the most members of its cluster.

A node that reaches no peer cannot know whether it is cut off or the last survivor. A client can: it asks the others.
"""

import logging
import time
from contextlib import suppress

from .._nodes import AVOID_FOR, Address, View
from ..errors import DisqueError, Refused
from . import _deadline
from ._deadline import SILENCE, Deadline
from ._pool import Pool
from ._protocol import Call, ConnectionFailed, Request

log = logging.getLogger("disque")

#: Seconds between two comparisons.
INTERVAL = 1.0
#: Seconds for which other calls wait for a comparison, or leave it to the one that has begun it.
LONGEST_COMPARISON = 2 * SILENCE
#: Seconds after which a node that has failed is asked again, if it may be back.
RECOVERY = 5.0


def move_if_due(pool: Pool, *, skips_silent: bool = False) -> Call[None]:
    """Compare the nodes' views, unless that was just done. Raises `Unreachable` if there is no node at all.

    `skips_silent`: while the current node reaches half of the members, ask only those, and so wait for no silent one.
    """
    topology = pool.topology
    if time.monotonic() < topology.next_comparison or len(topology.known()) < 2:
        return
    topology.next_comparison = topology.comparing_until = time.monotonic() + LONGEST_COMPARISON
    try:
        yield from _compare(pool, skips_silent)
    finally:
        topology.next_comparison, topology.comparing_until = time.monotonic() + INTERVAL, 0.0


def has_moved_since(pool: Pool, sent_at: float) -> Call[bool]:
    """After NOREPL for a command that was sent at this time, return whether a better node would now get it."""
    while time.monotonic() < pool.topology.comparing_until:
        yield "sleep", 0.01
    with suppress(DisqueError):
        yield from move_if_due(pool)
    return pool.topology.moved_at > sent_at


def was_admitted(refusal: Refused) -> bool:
    """Whether NOREPL came after the node had created the job, instead of at once."""
    return str(refusal).startswith(("NOREPL Timeout", "NOREPL job removed"))


def _compare(pool: Pool, skips_silent: bool) -> Call[None]:
    """It goes on after the caller's deadline, which a NOREPL may have used up, or the client would never move."""
    topology = pool.topology
    if (current := (yield from _ask(pool, None, _deadline.current.get()))) is None:
        return
    best, heard = current, {node.id for node in current.nodes if node.priority == 1}
    asks_all = not (skips_silent and 1 < len(current.nodes) <= 2 * current.reach)
    for address, id in topology.known().items():
        if best.is_complete:
            break
        # A node that has failed may be back if the current one hears it, or hears nobody and so cannot tell.
        may_be_back = current.reach <= 1 or id in heard
        if id == current.id or topology.is_avoided(address, RECOVERY if may_be_back else AVOID_FOR):
            continue
        if not (asks_all or id in heard):
            continue
        with suppress(DisqueError):
            view = yield from _ask(pool, address, Deadline(SILENCE))
            # The address of a former member may belong to another cluster by now.
            if view and id in ("", view.id) and view.priority == 1 and view.reach > best.reach:
                best = view
    if best is not current:
        text = "moving from node %.8s, which reaches %d members, to node %.8s, which reaches %d"
        log.warning(text, current.id, current.reach, best.id, best.reach)
        topology.move_to(best)


def _ask(pool: Pool, node: Address | None, deadline: Deadline | None) -> Call[View | None]:
    request = Request(["HELLO"], pool.reply_timeout, deadline, is_repeatable=True)
    yield from pool.exchange([request], node)
    with suppress(ConnectionFailed, Refused):
        reply = request.result()
        return View.parse(reply, request.address) if request.address else None
    return None
