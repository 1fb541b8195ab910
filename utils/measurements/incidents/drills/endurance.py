"""Ten minutes of conditions that a cluster must not mistake for a failed node. These run only if they are named."""

import contextlib
import itertools
import os
import sys

from ..disque_run import DisqueRun
from ..node import BUS_PORT_OFFSET
from ..registry import drill

BUSY_LOOPS_PER_CORE = 4
DELAY_SECONDS = 0.1
# No worker serves this queue, so its jobs stay with the node that got them, unless another takes them over.
UNSERVED = "unserved"


@drill(optional=True)
def overloaded_cores(run: DisqueRun) -> None:
    """Four busy loops compete for each core. No job may be taken over, and none may lack replicas afterwards."""
    run.start_cluster()
    run.start_load()
    with contextlib.ExitStack() as load:
        for _ in range(BUSY_LOOPS_PER_CORE * len(os.sched_getaffinity(0))):
            load.callback(run.launch(run.program("busy-loop", [sys.executable, "-c", "while True: pass"])).kill)
        endure(run)
    run.require_replicas(UNSERVED)


@drill(optional=True)
def distant_nodes(run: DisqueRun) -> None:
    """Messages between nodes take 100 ms each way. No job may be taken over, and none may lack replicas for long."""
    bus_ports = [run.take_port() for _ in run.client_ports]
    announced = [port + BUS_PORT_OFFSET for port in run.client_ports]
    run.launch(run.python_program("delay", DELAY_SECONDS, "--listen", *announced, "--to", *bus_ports))
    run.start_cluster(bus_ports=bus_ports)
    run.start_load()
    endure(run)
    run.require_replicas(UNSERVED)


def endure(run: DisqueRun) -> None:
    """Adds a job that nobody fetches every second, and checks at the end that each is still where it was added."""
    added = []
    with run.incident():
        for node in itertools.islice(itertools.cycle(run.nodes), run.choose(full=600, short=20)):
            added.append((node, node.call("ADDJOB", UNSERVED, "x", 30_000)))
            run.sleep(1)
    run.require_owners(added)
