"""Asks the server to hold a callback until its members have ended, and leaves the wait to workers where it cannot."""

import time
from collections.abc import Callable, Sequence

from .._connection._protocol import Call
from ..errors import Refused
from . import _ids
from ._options import AddOptions

#: The attribute of a callback that was added with AFTER.
HELD_BY_SERVER = "disque-after"
#: The server's limits for the IDs of one job, and for those of all jobs of one command.
MAX_MEMBERS = 10_000
MAX_MEMBERS_PER_COMMAND = 100_000
#: Seconds for which a refusal is remembered. The nodes may be upgraded, and the user may get the permission.
REFUSAL_CACHE = 60.0
#: For so many queues at most, a client remembers something. A task can have a queue for each of its customers.
CACHED_QUEUES = 1000


class CallbackBody(str):
    """The body of a callback. It carries the members' IDs, for AFTER."""

    member_ids: Sequence[str] = ()


class AfterSupport:
    """Remembers the queues for which AFTER was refused, so that each further callback takes one command."""

    def __init__(self) -> None:
        self._refused_until: dict[str, float] = {}

    def add[T](
        self, queue: str, bodies: Sequence[str | bytes], options: AddOptions, send: Callable[[AddOptions], Call[T]]
    ) -> Call[T]:
        """Add jobs with `send`. If they are callbacks, which all have the same members, try AFTER first."""
        if not isinstance(body := bodies[0], CallbackBody):
            return send(options)
        return self._add_callbacks(queue, body, len(bodies), options, send)

    def _add_callbacks[T](
        self, queue: str, body: CallbackBody, jobs: int, options: AddOptions, send: Callable[[AddOptions], Call[T]]
    ) -> Call[T]:
        # An application may pass on the attributes of another callback.
        if HELD_BY_SERVER in (attributes := options.get("attributes") or {}):
            attributes = {name: text for name, text in attributes.items() if name != HELD_BY_SERVER}
            options = {**options, "attributes": attributes}
        ids = list(dict.fromkeys([*(options.get("after") or ()), *body.member_ids]))
        if not _can_hold(ids, jobs, options) or time.monotonic() < self._refused_until.get(queue, 0):
            return (yield from send(options))
        try:
            return (yield from send({**options, "after": ids, "attributes": {**attributes, HELD_BY_SERVER: "server"}}))
        except Refused as error:
            # A cluster with a node of Disque 1.0-rc1 refuses AFTER by name.
            is_lasting = error.code == "NOPERM" or "AFTER" in str(error)
            # The job's own attributes may leave no room for ours.
            if not (is_lasting or "attributes" in str(error)):
                raise
        # If the refusal had another cause, it comes again here.
        added = yield from send(options)
        if is_lasting:
            if len(self._refused_until) >= CACHED_QUEUES:
                self._refused_until.clear()
            self._refused_until[queue] = time.monotonic() + REFUSAL_CACHE
        return added


def _can_hold(ids: Sequence[str], jobs: int, options: AddOptions) -> bool:
    has_conflict = options.get("group") is not None or options.get("prepared") is not None
    fits = 0 < len(ids) <= MAX_MEMBERS and jobs * len(ids) <= MAX_MEMBERS_PER_COMMAND
    return fits and not has_conflict and all(map(_ids.is_id, ids))
