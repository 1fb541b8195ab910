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


def fetch(core: Core, entries: Sequence[Entry], count: int, wait: float) -> Call[list[Job]]:
    if all(entry.kind == "QUEUE" for entry in entries):
        return (yield from core.fetch(_after_from(entries), count, wait, None))
    try:
        return (yield from core.fetch([word for entry in entries for word in entry], count, wait, None, keyword=()))
    except Refused as error:
        if "syntax error" not in str(error):
            raise
    # A server of 0.12.0 takes either names or one pattern.
    *others, last = _runs(entries)
    for run in others:
        if jobs := (yield from core.fetch(_after_from(run), count, 0, None)):
            return jobs
    return (yield from core.fetch(_after_from(last), count, min(wait, PARTIAL_WAIT), None))


def _runs(entries: Sequence[Entry]) -> list[list[Entry]]:
    """Split them into single patterns, and the queues in between."""
    runs: list[list[Entry]] = []
    for entry in entries:
        if runs and runs[-1][0].kind == entry.kind == "QUEUE":
            runs[-1].append(entry)
        else:
            runs.append([entry])
    return runs


def _after_from(run: Sequence[Entry]) -> list[str]:
    if run[0].kind == "PATTERN":
        return list(run[0])
    names = [entry.name for entry in run]
    # The server reads `FROM pattern NAME` as a pattern, unless a third word follows.
    return [*names, names[1]] if len(names) == 2 and str(names[0]).lower() == "pattern" else names
