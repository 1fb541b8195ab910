"""Periodic tasks: the schedules that code declares."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, TypedDict, cast

from .._client import _features
from .._client._options import AddOptions, Duration, FallbackRange, option_words, refuse_rerun, seconds
from .._connection._protocol import Call
from .._core import Core
from ..records import Missed

#: Workers own the schedules whose names begin with this.
PREFIX = "disque-task:"
#: The default backoff of a schedule that ticks more than once an hour. A job that waits for a retry holds up its ticks.
FREQUENT_BACKOFF = FallbackRange((1, 60))
#: Matches a macro such as `@daily`, and five fields with a single minute.
_AT_MOST_HOURLY = re.compile(r"\s*(@|\d+(\s+\S+){4}\s*$)")


class Timing(TypedDict, total=False):
    """When a periodic task runs. `Worker.schedule` explains the options."""

    cron: str | None
    every: Duration | None
    tz: str | None
    name: str | None
    missed: Missed | None
    overlap: bool


@dataclass(frozen=True)
class Periodic:
    queue: str
    body: str
    options: Mapping[str, Any]
    name: str | None = None
    cron: str | None = None
    every: Duration | None = None
    tz: str | None = None
    missed: Missed | None = None
    overlap: bool = False

    def __post_init__(self) -> None:
        if (self.cron is None) == (self.every is None):
            raise ValueError("a schedule needs either cron or every")
        if self.options.get("at") is not None:
            raise ValueError("a periodic task cannot have the option at")
        if self.options.get("rerun"):
            refuse_rerun()
        lease = self.options.get("retry")
        if self.missed == "all" and not self.overlap and lease is not None and not seconds(lease):
            raise ValueError(f'missed="all" needs a lease to keep the jobs of {self.queue} apart: pass overlap=True')

    @property
    def full_name(self) -> str:
        return f"{PREFIX}{self.queue}:{self.name}" if self.name else f"{PREFIX}{self.queue}"

    @property
    def job_options(self) -> AddOptions:
        options = {name: value for name, value in self.options.items() if name != "timeout"}
        if not self.overlap and self._is_frequent and isinstance(options.get("backoff"), FallbackRange):
            options["backoff"] = FREQUENT_BACKOFF
        if not self.overlap and self.missed == "all":
            # A key would let only one of the missed ticks through. A group keeps them apart, and in order.
            options |= {"key": None, "window": None, "replace": False, "group": options.get("group") or self.full_name}
        elif not self.overlap and options.get("key") is None:
            options["key"] = self.full_name
        return cast(AddOptions, options)

    def describe(self) -> str:
        """A text that is the same in every process with the same declaration."""
        timing = self.cron, self._interval, self.tz, self.missed
        return repr((self.full_name, timing, self.body, option_words(**self.job_options)))

    def set(self, core: Core) -> Call[None]:
        options = self.job_options
        yield from _features.set_schedule(
            core, self.full_name, self.queue, self.body, self.cron, self._interval, self.tz, self.missed, options
        )

    @property
    def _is_frequent(self) -> bool:
        return not _AT_MOST_HOURLY.match(self.cron) if self.cron is not None else (self._interval or 0) < 3600

    @property
    def _interval(self) -> float | None:
        return None if self.every is None else seconds(self.every)


def declare(schedules: dict[str, Periodic], schedule: Periodic) -> None:
    if schedules.setdefault(schedule.full_name, schedule) != schedule:
        raise ValueError(f"two schedules are named {schedule.full_name!r}: give each its own name=")
