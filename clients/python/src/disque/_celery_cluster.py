"""Clients for Celery. It opens a new connection after each error, so the nodes that they discover are kept here."""

from __future__ import annotations

import logging
from contextlib import suppress

from ._nodes import Address, Topology
from .client import Disque
from .errors import DisqueError

log = logging.getLogger("disque.celery")

#: Enough to ride out a quick restart. After that, Celery's own retry settings apply.
ROUNDS = 5

_topologies: dict[tuple[Address, ...], Topology] = {}


def open_client(seeds: list[Address]) -> Disque:
    return Disque(_topologies.setdefault(tuple(seeds), Topology(seeds)), rounds=ROUNDS)


def discover(**_: object) -> None:
    """Learn the members of each cluster before a fork, since a child may first connect when the seed is down."""
    for topology in list(_topologies.values()):
        if not topology.was_contacted():
            with Disque(topology, rounds=1) as client, suppress(DisqueError):
                client.command("PING")


with suppress(ImportError):  # Kombu can be used without Celery.
    from celery.signals import worker_before_create_process

    worker_before_create_process.connect(discover)
