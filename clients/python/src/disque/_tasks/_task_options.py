"""The options of tasks: their defaults, and clear names for those that mean something else in other task queues."""

import functools
import logging
from collections.abc import Mapping
from typing import Any, cast

from .._client._option_names import refuse_unknown
from .._client._options import (
    CommonOptions,
    Duration,
    Fallback,
    FallbackRange,
    Implied,
    JobOptions,
    add_timeout,
    check_options,
    option_words,
    seconds,
)
from .._connection._protocol import Word
from .._markers import TASK_FORMAT

log = logging.getLogger("disque")

#: The option that marks a job as a task's. The server then gives it the defaults of tasks.
MARKER = {"_task_format": TASK_FORMAT}
#: Those of these defaults that the package needs to know, or that a capture lists.
DEFAULT_ATTEMPTS, DEFAULT_LEASE = 14, 60
DEFAULTS: JobOptions = {"max_deliveries": Implied(DEFAULT_ATTEMPTS), "keep": Implied(3600)}
#: What an option that is `None` stands for: the server's default for a plain job.
_PLAIN_DEFAULTS = {
    "max_deliveries": Fallback(0),
    "backoff": FallbackRange("default"),
    "keep": Fallback(0),
    "retry": Fallback(300),
}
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


def for_add(options: JobOptions, age: float = 0.0) -> dict[str, Any]:
    """The keyword arguments of `Disque.add` for a task's job with these options.

    `age` is the seconds that the job has waited in an outbox, which count towards its delay.
    """
    if options.get("max_wait") is not None and (not options.get("replace") or options.get("prepared") is not None):
        raise ValueError("max_wait needs replace=True, and cannot be combined with prepared")
    ttl, delay = options.get("ttl"), seconds(options.get("delay") or 0)
    delay_left = max(0, delay - age) if age else delay
    added = _with_plain_defaults(options) | MARKER
    if delay and age:
        added["delay"] = delay_left
    if delay and ttl and seconds(ttl) > 0:
        # The server counts a TTL from the command.
        added["ttl"] = delay_left + seconds(ttl)
    if "timeout" in options:
        added["timeout"] = add_timeout(options["timeout"])
    return added


def for_declare(
    options: Mapping[str, Any], *, is_partitioned: bool = False, has_failure_hook: bool = False
) -> list[Word]:
    """The options of DECLARE for a task with these options."""
    stated = _with_plain_defaults({name: options[name] for name in ("max_deliveries", "backoff") if name in options})
    stated |= {name: options.get(name) for name in ("retry", "keep", "cost")}
    if stated["retry"] is not None and not stated["retry"]:
        # Only its producer can make a job run at most once.
        stated |= {"retry": None, "max_deliveries": 1}
    return option_words(**stated) + (["FAIR"] if is_partitioned else []) + (["FAILUREHOOK"] if has_failure_hook else [])


def _with_plain_defaults(options: Mapping[str, Any]) -> dict[str, Any]:
    return {name: _PLAIN_DEFAULTS.get(name) if value is None else value for name, value in options.items()}
