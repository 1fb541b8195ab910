"""The drills, by area."""

from ..registry import DRILLS
from . import application, clocks, disks, endurance, links, membership, memory, nodes, placement

# Importing a module registers its drills.
__all__ = [
    "DRILLS",
    "application",
    "clocks",
    "disks",
    "endurance",
    "links",
    "membership",
    "memory",
    "nodes",
    "placement",
]
