"""Computes which node coordinates a queue, as src/engine/cluster/placement.rs does. No command tells that."""

from collections.abc import Iterable

MASK = 2**64 - 1


def coordinator(queue: str, node_ids: Iterable[str]) -> str:
    """Returns the ID of the node with the highest rank for the queue."""
    key = 0xCBF29CE484222325
    for byte in queue.encode():
        key = (key ^ byte) * 0x100000001B3 & MASK

    def rank(node_id: str) -> int:
        mixed = key ^ int(node_id[:16], 16)
        mixed = (mixed ^ mixed >> 30) * 0xBF58476D1CE4E5B9 & MASK
        mixed = (mixed ^ mixed >> 27) * 0x94D049BB133111EB & MASK
        return mixed ^ mixed >> 31

    return max(node_ids, key=rank)
