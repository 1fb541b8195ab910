"""The drills, by area."""

from ..registry import DRILLS
from . import application, disks, endurance, membership, memory, nodes

# Importing a module registers its drills.
__all__ = ["DRILLS", "application", "disks", "endurance", "membership", "memory", "nodes"]
