"""Checks that limits hold, and are reached, in a cluster whose nodes run two releases."""

import contextlib
import itertools
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from servers import Node, accepts, started

from resp import Client

#: Enough limits of each kind for every node to coordinate some.
NAMES = range(6)
RATE = 10
SECONDS = 6.0
#: How long a job keeps its worker.
JOB_SECONDS = 0.002


@dataclass(frozen=True)
class Delivery:
    queue: str
    began: float
    ended: float


def check_limits(earlier: str, this: str) -> None:
    for programs in (earlier, this, this), (this, earlier, earlier):
        with started(*programs) as nodes:
            queues = configure(nodes)
            check(work(nodes, queues))
            assert not accepts(nodes[programs.index(this)], "QCONF", "SET", "q", "rate", "5/30s")
    print("ok: limits hold and are reached with coordinators and workers of both versions")


def configure(nodes: list[Node]) -> list[str]:
    """Sets the limits, and returns their queues. Each has a backlog."""
    queues = []
    for name in NAMES:
        nodes[0].call("QCONF", "SET", f"rate{name}", "rate", f"{RATE}/s")
        nodes[0].call("QCONF", "SET", f"slot{name}", "in-flight", 1, "rate", f"{RATE}/s")
        nodes[0].call("QCONF", "SET", f"api{name}", "cost-rate", f"{5 * RATE}/s")
        nodes[0].call("QCONF", "SET", f"shared{name}", "limit", f"api{name}")
        queues += [f"rate{name}", f"slot{name}", f"shared{name}/a", f"shared{name}/b"]
    for number, queue in enumerate(queues):
        nodes[number % 3].call("ADDJOBS", queue, 5000, "COST", 5, "BODIES", *["x"] * 200)
    return queues


def work(nodes: list[Node], queues: list[str]) -> list[Delivery]:
    """Runs a worker at each node that blocks, and one that polls."""
    end = time.monotonic() + SECONDS

    def run(port: int, wait: list[str]) -> list[Delivery]:
        deliveries = []
        with contextlib.closing(Client(port)) as connection:
            while time.monotonic() < end:
                jobs = connection.call("GETJOB", *wait, "FROM", *queues) or []
                began = time.monotonic()
                time.sleep(JOB_SECONDS)
                deliveries += [Delivery(queue.decode(), began, time.monotonic()) for queue, _, _ in jobs]
                connection.acknowledge([job_id for _, job_id, _ in jobs])
        return deliveries

    workers = [(node.port, wait) for node in nodes for wait in (["TIMEOUT", "200"], ["NOHANG"])]
    with ThreadPoolExecutor(len(workers)) as pool:
        runs = [pool.submit(run, *worker) for worker in workers]
        return sorted((delivery for run in runs for delivery in run.result()), key=lambda delivery: delivery.began)


def check(deliveries: list[Delivery]) -> None:
    for limit in (f"{kind}{name}" for kind in ("rate", "slot", "shared") for name in NAMES):
        own = [delivery for delivery in deliveries if delivery.queue.startswith(limit)]
        # A new cluster grants only part of a limit for two seconds. The last fetch may end after the run.
        assert RATE * (SECONDS - 3) <= len(own) <= RATE * (SECONDS + 0.3) + 2, f"{limit} has delivered {len(own)} jobs"
        if limit.startswith("slot"):
            assert all(one.ended <= other.began for one, other in itertools.pairwise(own)), limit
