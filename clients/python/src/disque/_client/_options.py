"""The options of a job, and how they are sent."""

import functools
import operator
from collections.abc import Collection, Mapping
from datetime import datetime, timedelta
from typing import Any, NoReturn, TypedDict

from .._connection._protocol import Word
from ._option_names import refuse_unknown

#: How long the replication of a new job may take by default.
ADD_TIMEOUT = 5.0
MAX_COST = 2**32 - 1
#: The server's limit for the IDs of AFTER.
MAX_MEMBERS = 100_000

#: Seconds, or a `timedelta`.
Duration = float | timedelta


class Fallback(int):
    """The value of a job option that is sent with DEFAULT, so that the queue's policy overrides it."""


class FallbackRange(str):
    """Like `Fallback`, for a backoff."""


class Default(int):
    """Like `Fallback`, for a default that users see among a task's options."""


class Implied(Default):
    """A default that the server gives every job of a task, and that is therefore not sent."""


FALLBACKS = (Fallback, FallbackRange)
DEFAULT_TYPES = (*FALLBACKS, Default)


class CommonOptions(TypedDict, total=False):
    """The options that plain jobs and tasks have under the same names."""

    delay: Duration | None
    at: datetime | None
    ttl: Duration | None
    replicate: int | None
    max_len: int | None
    asynchronous: bool
    sync: bool
    attributes: Mapping[str, str] | None
    key: str | None
    window: Duration | None
    replace: bool
    max_wait: Duration | None
    rerun: bool
    keep: Duration | None
    priority: int | None
    group: str | None
    barrier: bool
    max_deliveries: int | None
    backoff: tuple[Duration, Duration] | Duration | str | None
    prepared: Duration | None
    after: Collection[str] | None


class AddOptions(CommonOptions, total=False):
    """What may be said about a job when it is added. `Disque.add` explains it."""

    retry: Duration | None
    cost: int | None
    if_succeeded: bool


class JobOptions(AddOptions, total=False):
    """All options of `Disque.add`."""

    timeout: Duration | None


def option_words(
    *,
    delay: Duration | None = None,
    at: datetime | None = None,
    retry: Duration | None = None,
    ttl: Duration | None = None,
    replicate: int | None = None,
    max_len: int | None = None,
    asynchronous: bool = False,
    sync: bool = False,
    attributes: Mapping[str, str] | None = None,
    key: str | None = None,
    window: Duration | None = None,
    replace: bool = False,
    max_wait: Duration | None = None,
    rerun: bool = False,
    keep: Duration | None = None,
    priority: int | None = None,
    group: str | None = None,
    barrier: bool = False,
    max_deliveries: int | None = None,
    backoff: tuple[Duration, Duration] | Duration | str | None = None,
    prepared: Duration | None = None,
    after: Collection[str] | None = None,
    if_succeeded: bool = False,
    cost: int | None = None,
    _task_format: int | None = None,
    **unknown: object,
) -> list[Word]:
    """`AddOptions` as ADDJOB, ADDJOBS and CRON SET take them. Only tasks give `_task_format`."""
    refuse_unknown("a job", unknown, AddOptions.__optional_keys__)
    if rerun:
        refuse_rerun()
    words: list[Word] = ["DEDUP", key] if key is not None else []
    words += ["REPLACE"] if replace else []
    words += ["MAXWAIT", duration(max_wait)] if max_wait is not None else []
    words += ["GROUP", group] if group is not None else []
    words += ["BARRIER"] if barrier else []
    words += ["AT", _instant(at)] if at is not None else []
    durations = {"DELAY": delay, "RETRY": retry, "TTL": ttl, "WINDOW": window, "KEEP": keep, "PREPARED": prepared}
    for name, value in durations.items():
        if value is not None and not isinstance(value, Implied):
            words += [*_name_for(name, value), duration(value)]
    for name, number in (
        ("REPLICATE", replicate),
        ("MAXLEN", max_len),
        ("PRIORITY", priority),
        ("MAXDELIVERIES", max_deliveries),
        ("TASKFORMAT", _task_format),
    ):
        if number is not None and not isinstance(number, Implied):
            words += [*_name_for(name, number), number]
    if backoff is not None:
        spans = backoff if isinstance(backoff, (tuple, list)) else [backoff]
        text = "..".join(span if isinstance(span, str) else duration(span) for span in spans)
        words += [*_name_for("BACKOFF", backoff), text]
    words += _after_words(after, if_succeeded=if_succeeded) if after is not None or if_succeeded else []
    words += ["ASYNC"] if asynchronous else []
    words += ["SYNC"] if sync else []
    return words + cost_words(cost) + attribute_words(attributes)


def cost_words(cost: object) -> list[Word]:
    return [] if cost is None else ["COST", checked_cost(cost)]


def checked_cost(cost: Any, what: str = "cost") -> int:
    """An integer of another library, such as NumPy, is converted."""
    if isinstance(cost, bool) or not hasattr(cost, "__index__"):
        advice = "; round it with math.ceil" if isinstance(cost, float) else ""
        raise TypeError(f"{what} must be an integer, not {type(cost).__name__}{advice}")
    if not 0 <= (number := operator.index(cost)) <= MAX_COST:
        raise ValueError(f"{what} must be from 0 to {MAX_COST}, not {number}")
    return number


def attribute_words(attributes: Mapping[str, str] | None) -> list[Word]:
    words: list[Word] = []
    for name, text in (attributes or {}).items():
        words += ["ATTR", name, text] if text is not None else []
    return words


def _name_for(name: str, value: object) -> list[Word]:
    return ["DEFAULT", name] if isinstance(value, DEFAULT_TYPES) else [name]


def refuse_rerun() -> NoReturn:
    """Only a plain ADDJOB takes RERUN."""
    raise ValueError("rerun is for a single job, and not for batches, successors or schedules")


def _after_words(ids: Collection[str] | None, *, if_succeeded: bool) -> list[Word]:
    """An iterator is refused, because the options are read more than once."""
    if ids is None:
        raise ValueError("if_succeeded needs the option after")
    if isinstance(ids, str) or not isinstance(ids, Collection) or not all(isinstance(id, str) for id in ids):
        raise TypeError("after must be a list of job IDs; for the handles of tasks, use task.after(handles)")
    check_member_count(len(ids))
    return ["AFTER", len(ids), *ids, *(["IFSUCCEEDED"] if if_succeeded else [])] if ids else []


def check_member_count(count: int) -> None:
    if count > MAX_MEMBERS:
        remedy = "split them among several callbacks, and make those the members of this one"
        raise ValueError(f"a batch may have at most {MAX_MEMBERS:,} members, not {count:,}: {remedy}")


def seconds(span: Duration) -> float:
    return span.total_seconds() if isinstance(span, timedelta) else span


def add_timeout(timeout: Duration | None) -> float:
    return ADD_TIMEOUT if timeout is None else seconds(timeout)


def check_options(*, timeout: Duration | None = None, **options: Any) -> None:
    """Raise the mistakes in `JobOptions` that need no server to find."""
    duration(add_timeout(timeout))
    option_words(**options)


@functools.lru_cache(256)
def duration(span: Duration) -> str:
    """Seconds as the server reads them."""
    if (length := seconds(span)) < 0:
        raise ValueError(f"{length} is no duration")
    return str(int(length)) if length == int(length) else f"{milliseconds(length)}ms"


def _instant(at: datetime) -> str:
    if not isinstance(at, datetime) or at.utcoffset() is None:
        raise ValueError("at must be a datetime with a time zone")
    return at.isoformat()


def milliseconds(seconds: float) -> int:
    return 0 if seconds == 0 else max(1, round(seconds * 1000))
