"""The options of tasks: their defaults, and clear names for those that mean something else in other task queues."""

import functools
import logging
from collections.abc import Mapping
from typing import Any, cast

from .._client._option_names import refuse_unknown
from .._client._options import (
    CommonOptions,
    Default,
    Duration,
    Fallback,
    FallbackRange,
    JobOptions,
    add_timeout,
    check_options,
    parse_duration,
    seconds,
)

log = logging.getLogger("disque")

#: A delivery limit makes a job that keeps failing a dead letter. An option that is `None` leaves it to the queue.
DEFAULT_ATTEMPTS = 14
#: With those attempts, a job outlasts an outage of two hours.
DEFAULT_BACKOFF = FallbackRange((1, 3600))
#: The default that queued jobs of 0.12.0 have. They have no default backoff.
EARLIER_ATTEMPTS = 5
DEFAULTS: JobOptions = {"max_deliveries": Default(DEFAULT_ATTEMPTS), "keep": Default(3600)}
#: Seconds until the job of a dead worker goes to another, unless the task or the queue's policy sets `retry`.
DEFAULT_LEASE = 60
#: The lease that the server gives a job without one.
SERVER_LEASE = 300
#: The attribute of a job whose options were chosen for it, although they look like defaults.
OWN_OPTIONS = "disque-options"
_ALIASES = {"max_attempts": "max_deliveries", "lease": "retry", "enqueue_timeout": "timeout"}


class TaskOptions(CommonOptions, total=False):
    """The options of `Disque.add`, with clearer names for three of them."""

    #: `max_deliveries`: how often the task is tried before it is dead-lettered.
    max_attempts: int | None
    #: `retry`: how long after the death of its worker the task goes to another.
    lease: Duration | None
    #: `timeout`: how long `enqueue` may take, and so may `status` and `cancel` of its handle.
    enqueue_timeout: Duration | None


class UsingOptions(TaskOptions, total=False):
    """The options of `Task.using`. Only a declaration takes a function as the cost."""

    cost: int | None


_JOB_OPTIONS = {*UsingOptions.__optional_keys__, "max_deliveries"}
#: The options of `@worker.task` that no single job has.
_RUN_OPTIONS = {"queue", "time_limit", "concurrency", "retry_on", "give_up_on", "on_final_failure"}
_RUN_OPTIONS |= {"partitioned", "chunk", "chunk_wait", "chunk_cost"}


def refuse_unknown_in_declaration(queue: str, options: Mapping[str, Any]) -> None:
    """`normalize` has better advice for `timeout` and `retry`."""
    refuse_unknown(f"the task {queue}", options.keys() - {"timeout", "retry"}, {*_JOB_OPTIONS, *_RUN_OPTIONS})


def normalize(queue: str, options: Mapping[str, Any]) -> JobOptions:
    """Check the options that a user has given, and return them under the names of `Disque.add`."""
    if "timeout" in options:
        advice = "use time_limit to limit an attempt, or enqueue_timeout to limit enqueueing"
        raise TypeError(f"the task {queue} has no option timeout: {advice}")
    refuse_retry(f"the task {queue}", options, "max_attempts")
    refuse_unknown(f"the task {queue}", options, _JOB_OPTIONS, _RUN_OPTIONS)
    for clear, name in _ALIASES.items():
        if clear in options and name in options:
            raise TypeError(f"{clear} and {name} are the same option")
    renamed = {_ALIASES.get(name, name): value for name, value in options.items()}
    check_options(**{**renamed, "rerun": False})  # What `rerun` needs may come with a later `using`.
    return cast(JobOptions, renamed)


def check_concurrency(concurrency: object) -> None:
    if concurrency is not None and (type(concurrency) is not int or concurrency < 1):
        raise ValueError(f"concurrency must be a whole number of at least 1, not {concurrency!r}")


def refuse_retry(owner: str, options: Mapping[str, Any], attempts: str) -> None:
    if "retry" in options:
        advice = f"use {attempts} for the number of attempts, or lease for how long a dead worker's job waits"
        raise TypeError(f"{owner} has no option retry: {advice}")


@functools.cache
def warn(queue: str, text: str) -> None:
    """Each warning is logged once. `warnings.warn` would fail programs that turn warnings into errors."""
    log.warning("task %s: %s", queue, text)


def merge(defaults: JobOptions, options: JobOptions) -> JobOptions:
    """The server accepts `retry=0` only with one replica."""
    merged: JobOptions = {**defaults, **options}
    retry = merged.get("retry")
    if retry is not None and not retry and merged.get("replicate") is None:
        merged["replicate"] = 1
    return merged


def for_add(options: JobOptions, declared: JobOptions, age: float = 0.0) -> dict[str, Any]:
    """The keyword arguments of `Disque.add` for a job with these options, of a task that has `declared` its own.

    `age` is the seconds that the job has waited in an outbox, which count towards its delay.
    """
    ttl, delay = options.get("ttl"), seconds(options.get("delay") or 0)
    delay_left = max(0, delay - age) if age else delay
    added: dict[str, Any] = {"backoff": DEFAULT_BACKOFF}
    # A short TTL needs a short lease, or the job would expire before its retry.
    added["retry"] = Fallback(min(DEFAULT_LEASE, max(1, seconds(ttl) / 10)) if ttl else DEFAULT_LEASE)
    added |= options
    if delay and age:
        added["delay"] = delay_left
    if delay and ttl and seconds(ttl) > 0:
        # The server counts a TTL from the command.
        added["ttl"] = delay_left + seconds(ttl)
    if "timeout" in options:
        added["timeout"] = add_timeout(options["timeout"])
    if _looks_like_default(options, declared):
        added["attributes"] = {**(options.get("attributes") or {}), OWN_OPTIONS: "own"}
    return added


def _looks_like_default(options: JobOptions, declared: JobOptions) -> bool:
    """Whether the worker would mistake an option of this job for a default, and apply the task's."""
    attempts, lease = options.get("max_deliveries"), options.get("retry")
    if attempts in (None, EARLIER_ATTEMPTS) and attempts != declared.get("max_deliveries", 0):
        return True
    return (lease is None or seconds(lease) == SERVER_LEASE) and lease != declared.get("retry", lease)


def range_of(backoff: Any) -> tuple[float, float]:
    """Return the first and the longest delay in seconds, for any form of the option `backoff`."""
    spans = backoff.split("..") if isinstance(backoff, str) else backoff
    spans = spans if isinstance(spans, (list, tuple)) else [spans]
    lengths = [parse_duration(each) if isinstance(each, str) else seconds(each) for each in spans]
    return lengths[0], lengths[-1]
