"""Periodic tasks: the schedules that code declares."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, TypedDict, cast

from .._client import _features
from .._client._options import AddOptions, Duration, FallbackRange, option_words, refuse_rerun, seconds
from .._connection._protocol import Word
from ..records import Missed

#: Workers own the schedules whose names begin with this.
PREFIX = "disque-task:"
#: The default backoff of a schedule that ticks more than once an hour. A job that waits for a retry holds up its ticks.
FREQUENT_BACKOFF = FallbackRange("1s..1m")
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
        for name in ("at", "max_wait"):
            if self.options.get(name) is not None:
                raise ValueError(f"a periodic task cannot have the option {name}")
        if self.options.get("rerun"):
            refuse_rerun()
        lease = self.options.get("retry")
        if self.missed == "all" and not self.overlap and lease is not None and not seconds(lease):
            raise ValueError(f'missed="all" needs a lease to keep the jobs of {self.queue} apart: pass overlap=True')

    @property
    def full_name(self) -> str:
        return f"{PREFIX}{self.queue}:{self.name}" if self.name else f"{PREFIX}{self.queue}"

    @property
    def _job_options(self) -> AddOptions:
        options = {name: value for name, value in self.options.items() if name != "timeout"}
        if not self.overlap and self._is_frequent and "backoff" not in options:
            options["backoff"] = FREQUENT_BACKOFF
        if not self.overlap and self.missed == "all":
            # A key would let only one of the missed ticks through. A group keeps them apart, and in order.
            options |= {"key": None, "window": None, "replace": False, "group": options.get("group") or self.full_name}
        elif not self.overlap and options.get("key") is None:
            options["key"] = self.full_name
        return cast(AddOptions, options)

    def words(self) -> list[Word]:
        """Its part of CRON DECLARE, which is the same in every process with the same code."""
        timing = _features.timing_words(self.cron, self.every, self.tz, self.missed)
        words = [*timing, "BODY", self.body, *option_words(**self._job_options)]
        return [self.name or "", len(words), *words]

    @property
    def _is_frequent(self) -> bool:
        return not _AT_MOST_HOURLY.match(self.cron) if self.cron is not None else seconds(self.every or 0) < 3600


def declare(schedules: dict[str, Periodic], schedule: Periodic) -> None:
    if schedules.setdefault(schedule.full_name, schedule) != schedule:
        raise ValueError(f"two schedules are named {schedule.full_name!r}: give each its own name=")
