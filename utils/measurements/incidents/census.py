"""Finds out where the jobs are that have not run."""

import enum
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from resp import Word

from .ledger import name_in
from .node import DisqueNode, fields


class Place(enum.Enum):
    QUEUE = enum.auto()
    WORKER = enum.auto()
    DEAD_LETTERS = enum.auto()
    NOWHERE = enum.auto()


@dataclass
class Census:
    """The unfinished jobs of all nodes, by name."""

    unfinished: set[str] = field(default_factory=set)
    # The node that has leased each job, and the job's ID.
    leases: dict[str, tuple[DisqueNode, bytes]] = field(default_factory=dict)
    # The last error of each dead letter.
    dead_letters: dict[str, str] = field(default_factory=dict)

    def place_of(self, name: str, predecessor: str | None = None) -> Place:
        """A successor that does not exist yet is where its predecessor is."""
        if name in self.leases:
            return Place.WORKER
        if name in self.unfinished:
            return Place.QUEUE
        if name in self.dead_letters:
            return Place.DEAD_LETTERS
        return self.place_of(predecessor) if predecessor else Place.NOWHERE


def take_census(nodes: Sequence[DisqueNode]) -> Census:
    census = Census()
    for node in nodes:
        for name, job in _jobs(node, "STATE", "wait-repl", "STATE", "active", "STATE", "queued"):
            if not job["queue"].endswith(b".dead"):
                census.unfinished.add(name)
            elif not census.dead_letters.get(name):
                census.dead_letters[name] = (job.get("last-error") or b"").decode(errors="replace")
        for name, job in _jobs(node, "STATE", "working"):
            census.leases[name] = (node, job["id"])
    return census


def _jobs(node: DisqueNode, *selection: Word) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yields the name and the fields of each job."""
    with node.connect() as client:
        cursor = None
        while cursor != b"0":
            cursor, page = client.call("JSCAN", cursor or 0, "COUNT", 1000, *selection, "REPLY", "all")
            for job in map(fields, page):
                yield name_in(job["body"]), job
