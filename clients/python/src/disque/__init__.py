"""Jobs for disque: a client, workers, and a broker for Celery.

`Disque` and `Worker` block and use threads; `disque.asyncio` has the same for asyncio.
"""

from .client import Disque
from .errors import (
    AccessDenied,
    BadJobId,
    Cancelled,
    DisqueError,
    Leaving,
    Loading,
    NoSuchJob,
    NotEnoughCopies,
    OutOfMemory,
    QueueFull,
    QueuePaused,
    Refused,
    ReplyLost,
    Stale,
    TooLate,
    Unreachable,
    Unsupported,
)
from .jobs import End, Job
from .worker import GiveUp, TryAgain, Worker

__all__ = [
    "AccessDenied",
    "BadJobId",
    "Cancelled",
    "Disque",
    "DisqueError",
    "End",
    "GiveUp",
    "Job",
    "Leaving",
    "Loading",
    "NoSuchJob",
    "NotEnoughCopies",
    "OutOfMemory",
    "QueueFull",
    "QueuePaused",
    "Refused",
    "ReplyLost",
    "Stale",
    "TooLate",
    "TryAgain",
    "Unreachable",
    "Unsupported",
    "Worker",
]
