"""Periodic tasks: the schedules that code declares, and how a starting worker brings the server's in line."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Any, TypedDict, cast

from . import _features
from ._core import Core
from ._options import AddOptions, Duration, seconds
from ._protocol import Call
from ._work import log, next_pause
from .errors import OUTAGES, Refused
from .records import Missed

#: Workers own the schedules whose names begin with this.
PREFIX = "disque-task:"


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

    @property
    def full_name(self) -> str:
        return f"{PREFIX}{self.queue}:{self.name}" if self.name else f"{PREFIX}{self.queue}"

    def set(self, core: Core) -> Call[None]:
        options = {name: value for name, value in self.options.items() if name != "timeout"}
        if not self.overlap and options.get("key") is None:
            options["key"] = self.full_name
        applied = cast(AddOptions, (yield from core.policies.apply(self.queue, options)))
        every = None if self.every is None else seconds(self.every)
        yield from _features.set_schedule(
            core, self.full_name, self.queue, self.body, self.cron, every, self.tz, self.missed, applied
        )


def declare(schedules: dict[str, Periodic], schedule: Periodic) -> None:
    if schedules.setdefault(schedule.full_name, schedule) != schedule:
        raise ValueError(f"two schedules are named {schedule.full_name!r}: give each its own name=")


def synchronize(
    core: Core, declared: Mapping[str, Periodic], queues: Collection[str], is_stopping: Callable[[], bool]
) -> Call[None]:
    """Set the declared schedules of these queues, and delete those that are no longer declared.

    Setting an identical schedule changes nothing, so any number of workers can do this at once.
    """
    for failures in itertools.count(1):
        try:
            for schedule in declared.values():
                if schedule.queue in queues:
                    yield from _set(core, schedule)
            return (yield from _delete_others(core, declared, queues))
        except (Refused, *OUTAGES) as error:
            if failures == 1 and declared:
                log.warning("the periodic tasks are set once a node accepts them: %s", error)
        for _ in range(round(next_pause(failures) / 0.1) + 1):
            if is_stopping():
                return
            yield "sleep", 0.1


def _set(core: Core, schedule: Periodic) -> Call[None]:
    try:
        yield from schedule.set(core)
    except Refused as error:
        if error.code in ("ERR", "NOPERM"):
            raise ValueError(f"the schedule {schedule.full_name} is refused: {error}") from None
        raise


def _delete_others(core: Core, declared: Collection[str], queues: Collection[str]) -> Call[None]:
    try:
        for found in (yield from _features.schedules(core)):
            if found.name.startswith(PREFIX) and found.queue in queues and found.name not in declared:
                yield from core.command(["CRON", "DEL", found.name], repeatable=True)
                log.info("the schedule %s is deleted, since the code no longer declares it", found.name)
    except Refused as error:
        # A worker without periodic tasks needs no permission for CRON.
        if error.code not in ("ERR", "NOPERM"):
            raise
