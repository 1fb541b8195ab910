"""What can go wrong, as types."""

from __future__ import annotations

import re
from collections.abc import Mapping


class DisqueError(Exception):
    """Everything that this package raises."""


class Unreachable(DisqueError):
    """No node could be reached. Nothing was done."""


class ReplyLost(DisqueError):
    """The connection ended before the reply came: the command may have been done or not.

    After `add` this means that the job may be there. Add it again only if your workers bear it twice.
    """


class Refused(DisqueError):
    """The server refused a command; `code` is the first word of its reply."""

    code = "ERR"

    def __init__(self, text: str, code: str | None = None) -> None:
        super().__init__(text)
        if code is not None:
            self.code = code


class AccessDenied(Refused):
    """The password is missing or wrong, or the user may not do this."""

    code = "NOAUTH"


class NotEnoughCopies(Refused):
    """Fewer nodes than asked for took a copy in time. The job was not added."""

    code = "NOREPL"


class OutOfMemory(Refused):
    """The server has no room: let workers catch up, or raise maxmemory."""

    code = "OOM"


class QueueFull(Refused):
    """The queue already has `max_len` jobs."""

    code = "MAXLEN"


class QueuePaused(Refused):
    """Somebody has paused the queue for new jobs."""

    code = "PAUSED"


class Limited(Refused):
    """`take_limit` would have to wait longer than its `within`, and has reserved nothing."""

    code = "LIMITED"

    @property
    def retry_after(self) -> float:
        """The seconds until the call may succeed."""
        found = re.search(r"retry in (\d+) ms", str(self))
        return int(found[1]) / 1000 if found else 0.0


class BadJobId(Refused):
    """This is no ID of a job."""

    code = "BADID"


class NoSuchJob(Refused):
    """The node does not know the job: it is done, was deleted, or its time is over."""

    code = "NOJOB"


class TooLate(Refused):
    """Half of the job's time to live is over, after which its lease is not renewed."""

    code = "TOOLATE"


class Cancelled(Refused):
    """Somebody has ended the job: its worker can stop."""

    code = "CANCELLED"


class Stale(Refused):
    """The token is not the job's last one: another worker has got the job since, or the job is over."""

    code = "STALE"


class Leaving(Refused):
    """Every node that could be reached is leaving the cluster."""

    code = "LEAVING"


class Loading(Refused):
    """Every node that could be reached still loads its file."""

    code = "LOADING"


class Unsupported(DisqueError):
    """A node of the cluster is too old for this."""


class JobFailed(DisqueError):
    """The job of a `call` ended without being acknowledged. `reason` is `dead`, `expired`, `cancelled` or the like."""

    def __init__(self, id: str, reason: str, error: str | None = None) -> None:
        super().__init__(id, reason)
        #: For a task, why its last attempt failed: `Type: message`, followed by the stack trace.
        self.error = error
        self.id = id
        self.reason = reason

    def __str__(self) -> str:
        cause = f" ({self.error.splitlines()[0]})" if self.error else ""
        return f"job {self.id} ended without a result: {self.reason}{cause}"


class NoResult(DisqueError):
    """A task has succeeded, but its result was too large, was not JSON, or was evicted."""


class ResultExpired(NoResult):
    """No node remembers how a task ended: the time of its `keep` option has passed, or the ID is wrong."""


class ProcessDied(DisqueError):
    """The worker process ended while it held the job. This uses up an attempt only if the job ran alone in it."""

    def __init__(self, text: str, *, is_counted: bool = True) -> None:
        super().__init__(text)
        self.is_counted = is_counted


class WorkerStuck(DisqueError):
    """Raised by `run`: the worker's threads or its event loop are used up by jobs that run on after their time limit."""


class CommitUnconfirmed(DisqueError):
    """The block of `prepared` succeeded, but its job may not be queued. Call `enqueue(id)`, or leave it to the status check.

    If its cause is `JobFailed`, the job had already ended, so add it again.
    """

    def __init__(self, id: str) -> None:
        super().__init__(id)
        self.id = id

    def __str__(self) -> str:
        advice = f": it had already ended ({self.__cause__.reason}), so add it again" if isinstance(self.__cause__, JobFailed) else ""
        return f"the transaction has committed, but the prepared job {self.id} could not be enqueued{advice}"


#: Errors that pass once a node is back.
OUTAGES = (Unreachable, ReplyLost, Leaving, Loading)


def is_unavailable(error: BaseException | None) -> bool:
    """Whether a node has refused a command that another node may accept: it leaves, loads, or cannot write to its disk."""
    return isinstance(error, Refused) and error.code in ("LEAVING", "LOADING", "MISCONF")


_BY_CODE: Mapping[str, type[Refused]] = {
    kind.code: kind
    for kind in (
        AccessDenied,
        NotEnoughCopies,
        OutOfMemory,
        QueueFull,
        QueuePaused,
        Limited,
        BadJobId,
        NoSuchJob,
        TooLate,
        Cancelled,
        Stale,
        Leaving,
        Loading,
    )
} | {"WRONGPASS": AccessDenied, "NOPERM": AccessDenied, "FULL": QueueFull}


def refusal(code: str, text: str) -> Refused:
    """The error for a reply of the server."""
    return _BY_CODE.get(code, Refused)(text, code)
