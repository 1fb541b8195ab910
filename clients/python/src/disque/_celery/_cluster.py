"""Clients for Celery. It opens a new connection after each error, so the nodes that they discover are kept here."""

import logging
import math
import time
from contextlib import suppress

from kombu.utils import functional

from .._nodes import Address, Topology
from ..client import Disque
from ..errors import DisqueError

log = logging.getLogger("disque.celery")

#: Enough to ride out a quick restart. After that, Celery's own retry settings apply.
ROUNDS = 5

_topologies: dict[tuple[Address, ...], Topology] = {}


def open_client(seeds: list[Address], timeout: float | None = None, connect_timeout: float | None = None) -> Disque:
    """The timeouts are redis-py's `socket_timeout` and `socket_connect_timeout`."""
    _yield_between_retries()
    topology = _topologies.setdefault(tuple(seeds), Topology(seeds))
    timeout, connect_timeout = float(timeout or 0), float(connect_timeout or 0)
    if timeout < 0 or connect_timeout < 0:
        raise ValueError("a socket timeout must not be negative")
    client = Disque(
        topology, rounds=ROUNDS, reply_timeout=timeout or 5.0, connect_timeout=connect_timeout or min(timeout or 3, 3)
    )
    client._core.pool.search_timeout = timeout or math.inf
    return client


def _yield_between_retries() -> None:
    """Celery imports Kombu before gevent has patched `time.sleep`, so its pause between retries stops all greenlets.

    Among them are the probes that end an outage, without which each retry fails at once, for ever.
    """
    if getattr(time.sleep, "__module__", "").startswith("gevent."):
        functional.sleep = time.sleep


def replication_timeout(client: Disque) -> float:
    return min(5.0, client._core.pool.reply_timeout)


def discover(**_: object) -> None:
    """Learn the members of each cluster before a fork, since a child may first connect when the seed is down."""
    for topology in list(_topologies.values()):
        if not topology.was_contacted():
            with Disque(topology, rounds=1) as client, suppress(DisqueError):
                client.command("PING")


with suppress(ImportError):  # Kombu can be used without Celery.
    from celery.signals import worker_before_create_process

    worker_before_create_process.connect(discover)
