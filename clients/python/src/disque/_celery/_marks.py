"""Records in the server that a task has started, so that its job becomes a dead letter instead of running again.

The record, called the mark, is the job's last error, which NACK NOCOUNT sets and the server stores and replicates. That
command also postpones the job, so a WORKING follows it and resumes the lease. A worker that gets a marked job:

1. postpones it once, because the first worker may be alive, and have lost its lease only in an outage;
2. dead-letters it if it returns without that worker having renewed it in between.

If the task ends after all, its acknowledgement withdraws the dead letter.
"""

import math
import time
from typing import Any

from .._connection._protocol import Call, Request, Word, to_fields, to_text
from .._core import Core, nack_words
from .._work import is_at_most_once
from .._worker._lease import Lease
from ..cancellation import Reason
from ..errors import OUTAGES, AccessDenied, DisqueError, Refused
from ..jobs import Job
from ._cluster import log

STARTED = "Started: a Celery worker has begun this task, and no other may repeat it"
#: The mark of a postponed job, before the number of the delivery. It is the shorter one, so a full server stores it.
SILENT = "Started: its Celery worker was silent at delivery "
WORKER_LOST = "WorkerLostError: the worker fell silent while it ran the task, which has no acks_late"
#: Seconds for which the mark postpones a job. If the job's TTL would end meanwhile, it is dead-lettered.
MARK_DELAY = 1.0


class MessageLease(Lease):
    """The lease of a message. Its renewals also set the mark, until the server has confirmed that."""

    def __init__(self, job: Job, retry: float) -> None:
        # The publisher's `retry` counts, and may be shorter. The first renewal reports it.
        super().__init__(job, min(retry / 3, 5))
        self._can_repeat = not is_at_most_once(job)
        self._lacks_mark = False

    def mark(self, core: Core) -> Call[None]:
        """Set the mark in one round trip, or leave that to the next renewal, which is then due at once."""
        if self._can_repeat:
            yield from self._send_mark(core)
            if self._lacks_mark:
                self.due = time.monotonic()

    def renew(self, core: Core) -> Call[Reason | None]:
        renewed = self._renewed
        reason = yield from super().renew(core)
        # The renewal has found a node that holds the job, and has taken the job out of its queue.
        if self._lacks_mark and self._renewed != renewed:
            yield from self._send_mark(core)
        return reason

    def _send_mark(self, core: Core) -> Call[None]:
        commands: list[list[Word]] = [
            nack_words([self._id], MARK_DELAY, STARTED, 0, "uncounted"),
            ["WORKING", self._id],
            ["SHOW", self._id, "GLOBAL", "BRIEF"],
        ]
        nack, working, show = requests = [Request(words, core.pool.reply_timeout) for words in commands]
        yield from core.pool.exchange(requests, self._holder)
        self._lacks_mark = not nack.reply
        if working.error:
            self.due = time.monotonic()
        if isinstance(nack.error, AccessDenied) or isinstance(show.error, AccessDenied):
            yield from self._acknowledge(core, "the worker's ACL user needs +nack and +show")
        elif nack.reply and show.reply and not _is_marked(to_fields(show.reply)):
            yield from self._acknowledge(core, "the server has no space to record its start")

    def _acknowledge(self, core: Core, why: str) -> Call[None]:
        """Without a mark, only this keeps Celery's promise."""
        log.warning("job %s is acknowledged before its task ends, so a crash would lose it: %s", self._id, why)
        try:
            yield from core.ack([self._id], 0)
            self._lacks_mark, self.due = False, math.inf
        except DisqueError:
            self._lacks_mark = True


def screen(core: Core, id: str, delivery: int, retry: float) -> Call[bool]:
    """Return whether a redelivered task may run. Otherwise its job has ended, is postponed or is dead-lettered.

    `delivery` is the number of this delivery, and so its token.
    """
    try:
        fields = yield from _show(core, id)
    except AccessDenied:  # This user acknowledges a task at its start.
        return True
    if not fields or to_text(fields["state"]) in ("acked", "done"):
        return False
    if not _is_marked(fields):
        return True
    error = to_text(fields["last-error"])
    # The postponement adds one to the number. A lease that was renewed and has expired again adds another.
    if error.startswith(SILENT) and delivery <= int(error.removeprefix(SILENT)) + 1:
        yield from core.command(nack_words([id], None, WORKER_LOST, delivery, "dead"))
        log.error("job %s is dead-lettered: %s", id, WORKER_LOST)
    else:
        # A worker that is alive tries to renew its lease three times in this period.
        yield from core.command(nack_words([id], retry / 2, f"{SILENT}{delivery}", delivery, "uncounted"))
    return False


def _show(core: Core, id: str) -> Call[dict[str, Any] | None]:
    try:
        return (yield from core.fields(["SHOW", id, "GLOBAL", "BRIEF"]))
    except (AccessDenied, *OUTAGES):
        raise
    except Refused:  # The node cannot ask the others, as beside Disque 1.0-rc1.
        if fields := (yield from core.fields(["SHOW", id])):
            return fields
        raise


def _is_marked(fields: dict[str, Any]) -> bool:
    return to_text(fields.get("last-error") or b"").startswith((STARTED, SILENT))
