"""Schedules, bindings, dead letters, limits and queue policy."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal, TypedDict

Missed = Literal["skip", "one", "all"]
PauseDirection = Literal["in", "out", "all"]


@dataclass(frozen=True)
class Schedule:
    name: str
    paused: bool
    #: The cron expression, or `EVERY` and an interval.
    schedule: str
    tz: str
    missed: str
    queue: str
    body: bytes
    next_run: datetime | None
    last_run: datetime | None
    last_job: str | None
    #: The job options, with the names and units of `CRON GET`.
    options: Mapping[str, Any]


@dataclass(frozen=True)
class Binding:
    topic: str
    queue: str
    where: str | None = None


@dataclass(frozen=True)
class DeadLetter:
    id: str
    #: The queue in which the job failed.
    queue: str
    body: bytes
    attributes: Mapping[str, str]
    #: `max-deliveries`, `kept-failing`, `rejected`, `expired`, `unmatched`, `uncommitted` or `no-room`.
    reason: str
    deliveries: int
    last_error: str | None
    failed_at: datetime


@dataclass(frozen=True)
class FailedAttempt:
    attempt: int
    failed_at: datetime
    #: `nack`, or `timeout` if the lease expired.
    cause: str
    #: The line of the worker's reason that says what went wrong, cut to 256 bytes.
    reason: str | None


@dataclass(frozen=True)
class LimitQueue:
    """One queue's use of a `Limit`."""

    name: str
    running: int
    calls: int
    cost: int
    #: Whether a worker has asked for its jobs in vain.
    waiting: bool


@dataclass(frozen=True)
class Limit:
    """A limit's own values and its use."""

    name: str
    #: Such as `"5/30s"`, or None if unlimited.
    rate: str | None
    cost_rate: str | None
    #: 0 if unlimited.
    in_flight: int
    #: In seconds.
    burst: float
    weight: int
    #: The names whose `limit` it is.
    tasks: tuple[str, ...]
    #: What each rate has saved up, or owes if negative.
    rate_level: int
    cost_level: int
    #: The calls that workers are running.
    running: int
    #: About what jobs and `take_limit` have used in the last minute.
    calls: int
    cost: int
    #: How many queues run calls, have done so in that minute, or wait.
    active_queues: int
    waiting_queues: int
    #: The 100 active queues that have used the most.
    queues: tuple[LimitQueue, ...]


class Policy(TypedDict, total=False):
    """The fields of QCONF. A duration is seconds, or text with a unit such as `10m`."""

    pause: Literal["none", "in", "out", "all"]
    retry: float | str
    ttl: float | str
    replicate: int | Literal["default"]
    #: The first and the longest delay between attempts: `(10, 3600)` or `"10s..1h"`.
    backoff: tuple[float, float] | float | str
    max_deliveries: int
    dead_queue: str
    dead_ttl: float | str
    dead_expired: bool
    working_limit: float | str
    keep: float | str
    keep_body: bool
    order: Literal["fifo", "lifo"]
    aging: float | str
    #: Such as `"100/s"` or `"5/30s"`.
    rate: str
    #: The same for the costs of the jobs.
    cost_rate: str
    #: For how long an idle rate may save up.
    burst: float | str
    #: The name of a shared limit.
    limit: str
    #: The size of a customer's or a task's part of a limit, beside those of the others.
    weight: int
    in_flight: int
    group_in_flight: int
    group_order: Literal["soft", "strict"]
    fair: bool
    max_length: int
    max_bytes: int | str
    overflow: Literal["reject", "drop-oldest", "drop-newest", "drop-expiring", "dead"]
    idle_delete: float | str
    tenant_max_jobs: int
    tenant_max_bytes: int | str
    tenant_rate: str
    tenant_max_connections: int
