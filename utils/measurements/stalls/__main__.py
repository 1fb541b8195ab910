"""Measures how much of its rate a sequential producer at a healthy node keeps, while one of three nodes stops.

The node stops for 0.4 s, as in a garbage collection or a snapshot, and then runs for five seconds. Each figure is the
median of the stalls: the adds during one, divided by those in the same time before it. On NATS JetStream, the producer
is at the leader of a stream with three replicas, and a follower stops.

Needs a release build, nats-server (NATS_SERVER chooses another program), and what `utils/measure incidents` needs to
install the packages.
"""

import argparse
import contextlib
import itertools
import os
import signal
import statistics
import threading
import time
from collections.abc import Callable
from pathlib import Path

import jetstream
import servers

from resp import Client

STALL_SECONDS = 0.4
# Longer than the time over which a node adds up the stalls of a peer, so that the peer is not avoided.
REST_SECONDS = 5
OPTIONS = {"plain": (), "DEDUP": ("DEDUP",), "GROUP": ("GROUP",)}

Add = Callable[[], object]


def count_adds(add: Add) -> int:
    """Returns how many adds are confirmed within STALL_SECONDS."""
    end = time.monotonic() + STALL_SECONDS
    for count in itertools.count():
        add()
        if time.monotonic() > end:
            return count
    raise AssertionError


def share_kept(add: Add, pid: int, stalls: int) -> float:
    shares = []
    for _ in range(stalls):
        time.sleep(REST_SECONDS)
        calm = count_adds(add)
        os.kill(pid, signal.SIGSTOP)
        resumption = threading.Timer(STALL_SECONDS, os.kill, (pid, signal.SIGCONT))
        resumption.start()
        shares.append(count_adds(add) / calm)
        resumption.join()
    return statistics.median(shares)


def measure_disque(programs: Path, option: tuple[str, ...], stalls: int) -> float:
    numbers = itertools.count()
    with (
        servers.started(*[programs] * 3, options=("--appendonly", "yes")) as nodes,
        contextlib.closing(Client(nodes[0].port)) as client,
    ):

        def add() -> object:
            return client.call("ADDJOB", "q", "x", 0, *option, *[next(numbers)] * len(option))

        return share_kept(add, nodes[2].process.pid, stalls)


def measure_nats(stalls: int) -> float:
    with jetstream.started() as (run, _), contextlib.closing(jetstream.Connection(run.client_ports[0])) as client:
        return share_kept(client.publish, run.nodes[2].process.pid, stalls)


def main() -> None:
    parser = argparse.ArgumentParser(
        "utils/measure stalls", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--bin", type=Path, nargs="+", default=[Path(servers.RELEASE)], help="folders of programs")
    parser.add_argument("--stalls", type=int, default=5, help="per figure [5]")
    options = parser.parse_args()
    folders = [folder.resolve() for folder in options.bin]
    nats = measure_nats(options.stalls)
    print(f"| Programs | Adds | Share kept | Relative to NATS, which keeps {nats:.2f} |\n| --- | --- | --: | --: |")
    for programs, (name, option) in itertools.product(folders, OPTIONS.items()):
        share = measure_disque(programs, option, options.stalls)
        print(f"| {programs} | {name} | {share:.2f} | {share / nats:.2f} |", flush=True)


if __name__ == "__main__":
    main()
