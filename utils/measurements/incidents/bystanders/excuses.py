"""The sentences of the manual with which a drill may excuse a bystander."""

import math
from dataclasses import dataclass
from pathlib import Path

from servers import ROOT

from ..processes import DrillError
from .bystander import Bystander
from .clients import Connection, LargeJobs, Results, Transaction


@dataclass(frozen=True)
class Excuse:
    kind: type[Bystander]
    page: str
    sentence: str
    # How many violations it allows, and whether only at the node that the fault hits.
    count: float = math.inf
    is_for_target: bool = False

    def require_in_manual(self) -> None:
        if self.sentence not in Path(ROOT, "docs", self.page).read_text(encoding="utf-8"):
            raise DrillError(f"docs/{self.page} no longer says: {self.sentence}")


DEMOTED = Excuse(
    Connection,
    "reference/commands/cluster.md",
    "A node that is drained, removed or cut off, or whose disk refuses jobs, disconnects its clients once",
    count=1,
    is_for_target=True,
)
FULL = Excuse(
    LargeJobs,
    "guarantees.md",
    "A node whose [memory](operations/memory.md) or [disk](operations/persistence.md#a-full-disk) is full refuses new",
)
EVICTED = Excuse(Results, "guarantees.md", "The oldest results and outcomes are evicted if a node is [short of memory]")
NOT_REPAIRED = Excuse(
    Results, "guarantees.md", "After data loss, they stay only while a former holder of the job keeps its data."
)
# Above 75% of its memory, a node places new jobs on others, so even an add with REPLICATE 1 waits.
ADD_WAITS = Excuse(
    Transaction,
    "reference/commands/transactions.md",
    "a new job that waits for its replicas",
)
