"""Lets a worker learn what its NACK has done, also through an override of `Disque.nack`, which returns only a count."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

from .._connection._protocol import Call, Word, to_text
from ..errors import BadJobId, Refused, ReplyLost


@dataclass
class NackReport:
    """What the NACKs for one delivery have found out."""

    id: str
    #: The reply to WITHSTATE. Servers before 0.10.0 have none, which says as little as `accepted`.
    state: str = "accepted"
    has_lost_reply: bool = False

    def is_dead(self, *, expected: bool) -> bool:
        """Whether this delivery's failure has dead-lettered the job."""
        if self.state == "accepted":
            return expected
        return self.state == "dead" or (self.state == "already-dead" and self.has_lost_reply)

    def send(self, command: Callable[..., Call[Any]], options: list[Word]) -> Call[int | None]:
        """Return the count of a plain NACK, or `None` if the server does not know WITHSTATE."""
        try:
            self.state = to_text((yield from command(["NACK", self.id, *options, "WITHSTATE"])))
        except ReplyLost:
            self.has_lost_reply = True
            raise
        except Refused as error:
            # This is not remembered, since the nodes may be upgraded.
            if isinstance(error, BadJobId) or "syntax error" in str(error):
                return None
            raise
        return int(self.state not in ("unchanged", "already-dead"))


#: Set while a worker gives a job back.
current: ContextVar[NackReport | None] = ContextVar("nack_report", default=None)
