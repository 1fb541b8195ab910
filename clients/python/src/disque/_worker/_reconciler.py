"""Keeps the server's schedules in line with the periodic tasks that a running worker declares."""

import hashlib
import math
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from .._client import _features
from .._connection._protocol import Call
from .._core import Core
from .._tasks._periodic import PREFIX, Periodic
from .._work import log, next_pause
from ..errors import OUTAGES, AccessDenied, Refused
from ..records import Schedule
from ._schedule_owner import EMPTY, Ownership

#: Seconds between two rounds.
INTERVAL = 5.0
#: The same for a worker whose queues have no schedules.
IDLE_INTERVAL = 60.0
#: Seconds until the round after a change of owner. The former owner may have renewed its record at the same moment.
CONFIRM_AFTER = 0.5
#: Refusals that a later round would meet again.
PERMANENT = ("ERR", "NOPERM")


class Reconciler:
    """Keeps the cluster's schedules in line with a worker's declarations.

    Setting an identical schedule changes nothing, so any number of workers can do this at once.
    """

    def __init__(self, declared: Mapping[str, Periodic]) -> None:
        self._declared = declared
        #: When the next round is due, on the monotonic clock.
        self._due = 0.0
        self._is_running = False
        #: Whether the application has just started, as opposed to one more of its processes. Only then does the worker
        #: stop for a refused schedule, or change schedules without knowing that its version is the newest.
        self.is_start = False
        self._failures = 0
        #: For each queue, which version of the application decides its schedules. `None` if this user may not read or
        #: write the record in which the workers agree on that.
        self._ownerships: dict[str, Ownership | None] = {}
        #: By name, the options that were last sent, and the definition that the server made of them.
        self._applied: dict[str, object] = {}
        #: The schedules that were paused when they were last listed.
        self._paused: set[str] = set()
        #: Those of them that have vanished since, and must be paused again once they are restored.
        self._to_pause: set[str] = set()

    def begin_if_due(self) -> bool:
        """If this returns true, run `round`."""
        is_first_attempt = self.is_start and not self._failures
        is_due = not self._is_running and (is_first_attempt or time.monotonic() >= self._due)
        if is_due:
            self._is_running = True
        return is_due

    def round(self, core: Core, queues: Collection[str]) -> Call[bool]:
        """Compare and correct the schedules once, and return whether this round has completed the start.

        During the start, a schedule that the server refuses raises `ValueError`.
        """
        is_start = self.is_start
        try:
            pause = yield from self._reconcile(core, queues, is_start)
            self._failures = 0
        except (Refused, *OUTAGES) as error:
            self._failures += 1
            if self._failures == 1 and self._declared:
                log.warning("the periodic tasks are set once a node accepts them: %s", error)
            for ownership in filter(None, self._ownerships.values()):
                ownership.note_outage()
            pause = next_pause(self._failures)
        has_started = is_start and not self._failures
        if has_started:
            self.is_start = False
        self._due, self._is_running = time.monotonic() + pause, False
        return has_started

    def _reconcile(self, core: Core, queues: Collection[str], is_start: bool) -> Call[float]:
        """Return the seconds until the next round."""
        declared = [each for each in self._declared.values() if each.queue in queues]
        try:
            # The list is read before the records, since a new owner writes its record before its schedules.
            schedules = (yield from _features.schedules(core)) if queues else []
        except Refused as error:
            if error.code not in PERMANENT:
                raise
            # This user may not list schedules. It may still be allowed to set its own, which it tries at the start.
            yield from self._set(core, declared if is_start else [], {}, is_start)
            return math.inf
        listed = {each.name: each for each in schedules if each.name.startswith(PREFIX) and each.queue in queues}
        self._paused = (self._paused - listed.keys()) | {name for name, each in listed.items() if each.paused}
        pause = IDLE_INTERVAL
        for queue in {each.queue for each in declared} | {each.queue for each in listed.values()}:
            own = [each for each in declared if each.queue == queue]
            found = {name: each for name, each in listed.items() if each.queue == queue}
            pause = min(pause, (yield from self._reconcile_queue(core, queue, own, found, is_start)))
        return pause

    def _reconcile_queue(
        self, core: Core, queue: str, declared: Sequence[Periodic], listed: Mapping[str, Schedule], is_start: bool
    ) -> Call[float]:
        """Correct one queue's schedules as far as this version may, and return the seconds until the next round."""
        ownership = self._ownership_of(queue, _version(declared))
        is_owner, pause = False, INTERVAL
        try:
            if ownership:
                yield from ownership.read(core)
                if not ownership.may_lead():
                    return INTERVAL
                is_owner, pause = yield from self._lead(core, ownership)
        except OUTAGES:  # Some of these are refusals too.
            raise
        except Refused as error:
            ownership = self._after_refusal(queue, ownership, error)
        if is_owner or is_start:
            yield from self._set(core, declared, listed, is_start)
            yield from _delete(core, listed.keys() - {each.full_name for each in declared})
        elif ownership and not ownership.has_newer_owner():
            missing = [each for each in declared if each.full_name not in listed]
            yield from self._set(core, missing, listed, is_start)
        if ownership and is_owner and ownership.version == EMPTY:
            yield from ownership.release(core)
        return pause

    def _ownership_of(self, queue: str, version: str) -> Ownership | None:
        ownership = self._ownerships.setdefault(queue, Ownership(queue, version))
        if ownership and ownership.version != version:  # The running application has declared more.
            ownership = self._ownerships[queue] = Ownership(queue, version)
        return ownership

    def _lead(self, core: Core, ownership: Ownership) -> Call[tuple[bool, float]]:
        """Claim the queue's record. Return whether this version now owns it, and the seconds until the next round."""
        replaces_other_version = ownership.owner not in (None, ownership.version)
        if replaces_other_version:
            self._applied.clear()
        # A version that declares nothing claims the record only to delete the schedules of a former owner.
        if ownership.version == EMPTY and ownership.owner is None:
            return False, INTERVAL
        yield from ownership.claim(core)
        return True, CONFIRM_AFTER if replaces_other_version else INTERVAL

    def _after_refusal(self, queue: str, ownership: Ownership | None, error: Refused) -> Ownership | None:
        """Give up the queue's record if the refusal is permanent.

        During a temporary one, such as OOM, the worker restores missing schedules, but changes none.
        """
        if error.code not in PERMANENT:
            return ownership
        text = "the schedules of %s are set only when a worker starts, since it cannot use the queue %s.schedules: %s"
        log.warning(text, queue, queue, error)
        self._ownerships[queue] = None
        return None

    def _set(
        self, core: Core, declared: Sequence[Periodic], listed: Mapping[str, Schedule], is_start: bool
    ) -> Call[None]:
        for schedule in declared:
            name, options = schedule.full_name, schedule.job_options
            found = listed.get(name)
            if found is None and name in self._paused:
                self._to_pause.add(name)
            is_up_to_date = found is not None and self._applied.get(name) == (options, _definition(found))
            if not is_up_to_date:
                stored = yield from _set_one(core, schedule, is_start)
                self._applied[name] = options, _definition(stored)
            if name in self._to_pause:
                yield from core.command(["CRON", "PAUSE", name], repeatable=True)
                self._to_pause.remove(name)


def _version(declared: Sequence[Periodic]) -> str:
    text = "\n".join(sorted(each.describe() for each in declared))
    return hashlib.sha256(text.encode()).hexdigest()[:16] if declared else EMPTY


def _set_one(core: Core, schedule: Periodic, is_start: bool) -> Call[Schedule | None]:
    """Return the schedule as the server now lists it."""
    try:
        yield from schedule.set(core)
    except Refused as error:
        if is_start and error.code in PERMANENT:
            raise ValueError(f"the schedule {schedule.full_name} is refused: {error}") from None
        raise
    with suppress(AccessDenied):
        return (yield from _features.schedule(core, schedule.full_name))
    return None


def _definition(found: Schedule | None) -> Schedule | None:
    """The schedule without the fields that change while it runs."""
    return found and replace(found, paused=False, next_run=None, last_run=None, last_job=None)


def _delete(core: Core, names: Collection[str]) -> Call[None]:
    try:
        for name in sorted(names):
            yield from core.command(["CRON", "DEL", name], repeatable=True)
            log.info("the schedule %s is deleted, since the code no longer declares it", name)
    except Refused as error:
        if error.code not in PERMANENT:  # A user may be allowed to list schedules only.
            raise
