"""One call of a chunked task in a worker. To the slots it is a delivery, with one slot and one time limit."""

import itertools
import math
import random
import time
from collections.abc import Callable, Sequence
from typing import Self

from .._connection._protocol import Call
from .._core import Core
from .._tasks import _chunks, _rules
from .._tasks._failure_text import describe
from .._work import POLL, log
from ..cancellation import JobAborted
from ._delivery import Delivery, Outcome
from ._gathering import Gatherer, Gathering, claim, renew, split
from ._member import Member
from ._together import together

_numbers = itertools.count()


class Chunk(Delivery):
    """Divides the jobs of a gathering into calls. It is the first, and `next_call` makes the others."""

    #: Its jobs were parked, so it starts even after a stop.
    was_parked = False

    def hold(self, gatherer: Gatherer, gathering: Gathering) -> Self:
        """Call this first."""
        self.name = f"chunk {next(_numbers)}"
        self.job = _chunks.stand_in([self.job])
        self._gatherer = gatherer
        self._gathering = gathering
        #: The jobs of its call.
        self._call: list[Member] = []
        #: The calls that follow in its slot. `None` until `inspect` has planned them.
        self._later: list[list[Member]] | None = None
        #: The jobs that have an outcome without a call.
        self._left_out: dict[Member, Outcome] = {}
        #: The jobs that it is settling.
        self._closed: list[Member] = []
        return self

    @property
    def members(self) -> Sequence[Delivery]:
        return self._call

    def inspect(self, core: Core) -> Call[Outcome | None]:
        if self._later is None:
            yield from self._gatherer.begin(core, self._gathering)
            self._later = yield from self._plan_calls(core)
        while not self._call and (members := self._take_first_call()):
            # Only a renewal shows that a job was cancelled while it waited.
            yield from self._renew(core, lambda each: each.unconfirmed_for > POLL, members)
            self._left_out |= {each: Outcome(is_elsewhere=True) for each in members if each.is_lost}
            self._call = [each for each in members if not each.is_lost]
        if not self._call:
            return Outcome(is_elsewhere=True)
        first, signal = self._call[0], self.job.cancellation
        self.job, self.latest = _chunks.stand_in([each.job for each in self._call]), first.latest
        self.runs_alone, self.is_suspect = first.runs_alone, first.is_suspect
        return Outcome(error=JobAborted(signal.reason)) if signal.reason else None

    def next_call(self) -> Self | None:
        """Move the jobs of the later calls to a new chunk, if there are any. Otherwise `settle` gives them back."""
        with self._gatherer.lock:
            if not self._later:
                return None
            chunk = self._move(len(self._later))
        chunk.fetched_at = self.fetched_at
        return chunk

    @property
    def has_waiting_call(self) -> bool:
        """Whether a later call could run in another slot. A suspect must run alone, so it would gain nothing."""
        return not self._gathering.is_closed and any(not call[0].runs_alone for call in (self._later or [])[:1])

    def waiting_call(self) -> Self | None:
        """Move the jobs of one later call to a new chunk, for another slot."""
        with self._gatherer.lock:
            return self._move(1) if self.has_waiting_call else None

    @property
    def due(self) -> float:
        return min((each.due for each in self._gathering.members.copy()), default=math.inf)

    def renew(self, core: Core) -> Call[None]:
        soon = time.monotonic() + POLL
        if not (yield from self._renew(core, lambda each: each.due <= soon, self._gathering.members)):
            yield "sleep", POLL / 10  # Those that are due are being renewed already.

    def settle(self, core: Core, outcome: Outcome, is_closed: Callable[[], bool]) -> Call[None]:
        members = self._closed = self._gatherer.close(self._gathering)
        outcomes = self._left_out | self._outcomes(outcome)
        while any(member.is_renewing for member in members):
            yield "sleep", POLL / 10
        yield from _acknowledge_plainly(core, {each: outcomes[each] for each in members if each in outcomes})
        left = [member for member in members if not member.settled_as]
        calls = [
            each.settle(core, outcomes[each], is_closed) if each in outcomes else each.put_back(core) for each in left
        ]
        yield from together(core, calls)
        for member in members:
            self._gatherer.settled(member)
        self._closed = []

    def put_back(self, core: Core) -> Call[None]:
        return self.settle(core, Outcome(is_elsewhere=True), lambda: True)

    def plain_acknowledgement(self, core: Core, outcome: Outcome) -> None:
        return None

    def warn_unrecorded(self, why: object = "the worker stopped before a node answered") -> None:
        for member in (*self._closed, *self._gathering.members):
            member.warn_unrecorded(why)

    def _take_first_call(self) -> list[Member]:
        with self._gatherer.lock:
            return self._later.pop(0) if self._later else []

    def _move(self, count: int) -> Self:
        """Move so many of the later calls to a new chunk. The caller holds the gatherer's lock."""
        later = self._later or []
        calls, self._later = later[:count], later[count:]
        moved = dict.fromkeys(member for call in calls for member in call)
        self._gathering.members = [member for member in self._gathering.members if member not in moved]
        chunk = type(self)(calls[0][0].job, self._functions).hold(self._gatherer, Gathering(list(moved)))
        chunk._later = calls
        return chunk

    def _plan_calls(self, core: Core) -> Call[list[list[Member]]]:
        members = self._gathering.members.copy()
        outcomes = yield from together(core, [member.inspect(core) for member in members])
        self._left_out = {member: outcome for member, outcome in zip(members, outcomes, strict=True) if outcome}
        calls = split(member for member in members if member not in self._left_out)
        # A crash also interrupts the calls that wait. In a fixed order, it would interrupt the same ones each time.
        return sorted(calls, key=lambda call: (call[0].runs_alone, call[0].was_in_crash and random.random()))

    def _renew(self, core: Core, is_due: Callable[[Member], bool], members: list[Member]) -> Call[bool]:
        """Return whether any was due."""
        with self._gatherer.lock:
            due = [] if self._gathering.is_closed else claim(filter(is_due, members))
        yield from renew(core, due)
        return bool(due)

    def _outcomes(self, outcome: Outcome) -> dict[Member, Outcome]:
        call = _chunks.call_of(self.job)
        if outcome.is_elsewhere or len(call.jobs) != len(self._call):
            return dict.fromkeys(self._call, outcome)
        endings = dict(zip(self._call, call.endings(outcome.result, outcome.error), strict=True))
        for member in self._call:
            member.hung_at = self.hung_at
        if outcome.error is not None and (
            sharing := [member for member, ending in endings.items() if ending.is_shared]
        ):
            text = describe(outcome.error, self.hung_at)
            for member in sharing:
                member.share_error(text, is_logged=member is not sharing[0])
            if _rules.is_counted(outcome.error) and self.job.cancellation.reason != "shutdown":
                log.warning("all %d jobs in the chunk of job %s of %s fail", len(sharing), self.job.id, self.job.queue)
        return {member: Outcome(ending.result, ending.error) for member, ending in endings.items()}


def _acknowledge_plainly(core: Core, outcomes: dict[Member, Outcome]) -> Call[None]:
    """Send the acknowledgements that need nothing else in one round trip. One that fails is left to `settle`."""
    requests = {
        each: request for each, outcome in outcomes.items() if (request := each.plain_acknowledgement(core, outcome))
    }
    if requests:
        yield from core.pool.exchange(list(requests.values()))
    for member, request in requests.items():
        if not request.error:
            member.settled_as = "succeeded"
