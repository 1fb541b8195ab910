"""Sends a worker's GETJOB, which lists queues and patterns in order of preference."""

from collections.abc import Sequence
from typing import Literal, NamedTuple

from .._connection._protocol import Call
from .._core import Core
from ..jobs import Job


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
    # FROM costs the server less, but takes only names, and reads the name `pattern` as a keyword.
    if any(entry.chunk or entry.kind == "PATTERN" or str(entry.name).lower() == "pattern" for entry in entries):
        words = [word for entry in entries for word in entry.words()]
        return core.fetch(words, count, wait, None, [], is_worker=True)
    return core.fetch([entry.name for entry in entries], count, wait, None, is_worker=True)
