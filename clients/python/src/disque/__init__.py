"""Jobs for disque: a client, workers, and a broker for Celery.

`Disque` and `Worker` block and use threads; `disque.asyncio` has the same for asyncio.
"""

from ._nodes import Tls
from ._results import Then
from ._work import NeedsNewerWorker, current_job, current_jobs
from .cancellation import Cancellation, JobAborted
from .client import Disque
from .errors import (
    AccessDenied,
    BadJobId,
    Cancelled,
    CommitUnconfirmed,
    DisqueError,
    JobFailed,
    Leaving,
    Limited,
    Loading,
    NoResult,
    NoSuchJob,
    NotEnoughCopies,
    OutOfMemory,
    ProcessDied,
    QueueFull,
    QueuePaused,
    Refused,
    ReplyLost,
    ResultExpired,
    Stale,
    TooLate,
    Unreachable,
    Unsupported,
    WorkerStuck,
)
from .handles import BatchCounts, BatchMember, BatchProgress, TaskHandle, TaskStatus, WaitReason
from .jobs import End, Job
from .records import Binding, DeadLetter, FailedAttempt, Limit, LimitQueue, PauseDirection, Policy, Schedule
from .tasks import Task, current_batch
from ._tasks._chunked_task import ChunkedTask
from ._tasks._remote_task import RemoteTask
from .worker import GiveUp, Snooze, TryAgain, Worker

__version__ = "0.14.0"

__all__ = [
    "AccessDenied",
    "BadJobId",
    "Binding",
    "Cancellation",
    "Cancelled",
    "ChunkedTask",
    "CommitUnconfirmed",
    "DeadLetter",
    "Disque",
    "DisqueError",
    "End",
    "FailedAttempt",
    "GiveUp",
    "Job",
    "JobAborted",
    "JobFailed",
    "Leaving",
    "Limit",
    "LimitQueue",
    "Limited",
    "Loading",
    "NeedsNewerWorker",
    "NoResult",
    "NoSuchJob",
    "NotEnoughCopies",
    "OutOfMemory",
    "PauseDirection",
    "Policy",
    "ProcessDied",
    "QueueFull",
    "QueuePaused",
    "Refused",
    "RemoteTask",
    "ReplyLost",
    "ResultExpired",
    "Schedule",
    "Snooze",
    "Stale",
    "Task",
    "TaskHandle",
    "TaskStatus",
    "BatchCounts",
    "BatchMember",
    "BatchProgress",
    "Then",
    "Tls",
    "TooLate",
    "TryAgain",
    "Unreachable",
    "Unsupported",
    "WaitReason",
    "Worker",
    "WorkerStuck",
    "current_batch",
    "current_job",
    "current_jobs",
]
