"""Sends a worker's GETJOB, which lists queues and patterns in order of preference."""

from collections.abc import Sequence
from typing import Literal, NamedTuple

from .._connection._protocol import Call
from .._core import Core
from ..errors import Refused
from ..jobs import Job

#: The most seconds for which a fetch from a server of 0.12.0 blocks on only some of its entries.
PARTIAL_WAIT = 0.25


class Entry(NamedTuple):
    kind: Literal["QUEUE", "PATTERN"]
    name: str
    #: If it gives a chunk, the most jobs of that, and their highest cost.
    chunk: int = 0
    max_cost: int | None = None

    def words(self) -> list[str]:
        words = [self.kind, self.name]
        words += ["CHUNK", str(self.chunk)] if self.chunk else []
        return [*words, "MAXCOST", str(self.max_cost)] if self.max_cost else words


def fetch(core: Core, entries: Sequence[Entry], count: int, wait: float) -> Call[list[Job]]:
    """Return up to `count` single jobs, or one chunk."""
    if any(entry.chunk or entry.kind == "PATTERN" for entry in entries):
        try:
            return (yield from core.fetch([word for each in entries for word in each.words()], count, wait, None, ()))
        except Refused as error:
            if "syntax error" not in str(error):
                raise
    # A server of 0.12.0 takes either names or one pattern, with one count.
    *others, last = _runs(entries)
    for run in others:
        if jobs := (yield from core.fetch(_after_from(run), run[0].chunk or count, 0, None)):
            return jobs
    wait = min(wait, PARTIAL_WAIT) if others else wait
    return (yield from core.fetch(_after_from(last), last[0].chunk or count, wait, None))


def _runs(entries: Sequence[Entry]) -> list[list[Entry]]:
    """Split them into single patterns, and the queues in between that have the same size of chunk."""
    runs: list[list[Entry]] = []
    for entry in entries:
        if runs and runs[-1][0].kind == entry.kind == "QUEUE" and runs[-1][0].chunk == entry.chunk:
            runs[-1].append(entry)
        else:
            runs.append([entry])
    return runs


def _after_from(run: Sequence[Entry]) -> list[str]:
    if run[0].kind == "PATTERN":
        return ["PATTERN", run[0].name]
    names = [entry.name for entry in run]
    # The server reads `FROM pattern NAME` as a pattern, unless a third word follows.
    return [*names, names[1]] if len(names) == 2 and str(names[0]).lower() == "pattern" else names
