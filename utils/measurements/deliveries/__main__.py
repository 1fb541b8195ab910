"""Measures how many jobs still reach a worker while one of three nodes stops for 0.7 s.

A producer at a healthy node adds 100 jobs per second. Each node stops in turn, and the table has the worst one:
the queue's coordinator on disque, and the stream's leader on NATS JetStream. A figure is the median of the rounds: the
deliveries during a stall, divided by those in the same time before it.

Needs a release build, nats-server (NATS_SERVER chooses another program), and what `utils/measure incidents` needs to
install the packages.
"""

import argparse
import contextlib
import functools
import itertools
import os
import signal
import statistics
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import jetstream
import servers

from resp import Client

STALL_SECONDS = 0.7
# With three nodes in turn, each runs for longer than the time over which its peers add up its stalls.
REST_SECONDS = 2
RATE = 100
POLL_SECONDS = 0.005


def share_delivered(add: Callable[[], object], take: Callable[[], bool], pid: int) -> float:
    deliveries: list[float] = []
    has_ended = threading.Event()

    def produce() -> None:
        due = itertools.count(time.monotonic(), 1 / RATE)
        while not has_ended.wait(next(due) - time.monotonic()):
            add()

    def work() -> None:
        while (has_job := take()) or not has_ended.is_set():
            deliveries.extend([time.monotonic()] * has_job)

    with ThreadPoolExecutor() as pool:
        running = [pool.submit(produce), pool.submit(work)]
        try:
            time.sleep(REST_SECONDS)
            os.kill(pid, signal.SIGSTOP)
            began = time.monotonic()
            time.sleep(STALL_SECONDS)
        finally:
            os.kill(pid, signal.SIGCONT)
            has_ended.set()
        for each in running:
            each.result()
    during = sum(0 <= at - began < STALL_SECONDS for at in deliveries)
    return during / sum(0 < began - at <= STALL_SECONDS for at in deliveries)


def worst_node(stall: Callable[[int], float], rounds: int) -> float:
    shares = [[stall(node) for node in range(3)] for _ in range(rounds)]
    return min(statistics.median(each[node] for each in shares) for node in range(3))


def wait_for_job(client: Client) -> bool:
    jobs = client.call("GETJOB", "TIMEOUT", 1000, "FROM", "q")
    return bool(jobs and client.call("ACKJOB", jobs[0][1]))


def poll_for_job(client: Client) -> bool:
    for queue in ("empty", "q"):
        if jobs := client.call("GETJOB", "NOHANG", "FROM", queue):
            return bool(client.call("ACKJOB", jobs[0][1]))
    time.sleep(POLL_SECONDS)
    return False


def measure_disque(programs: Path, is_polling: bool, rounds: int) -> float:
    def stall(node: int) -> float:
        with (
            contextlib.closing(Client(nodes[node - 1].port)) as producer,
            contextlib.closing(Client(nodes[node - (1 if is_polling else 2)].port)) as worker,
        ):
            take = functools.partial(poll_for_job if is_polling else wait_for_job, worker)
            return share_delivered(lambda: producer.call("ADDJOB", "q", "x", 0), take, nodes[node].process.pid)

    with servers.started(*[programs] * 3, options=("--appendonly", "yes")) as nodes:
        return worst_node(stall, rounds)


def measure_nats(rounds: int) -> float:
    def stall(node: int) -> float:
        with (
            contextlib.closing(jetstream.Connection(run.client_ports[node - 1])) as producer,
            contextlib.closing(jetstream.Connection(run.client_ports[node - 2])) as worker,
        ):
            return share_delivered(producer.publish, worker.take, run.nodes[node].process.pid)

    with jetstream.started() as (run, _):
        return worst_node(stall, rounds)


def main() -> None:
    parser = argparse.ArgumentParser(
        "utils/measure deliveries", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--bin", type=Path, nargs="+", default=[Path(servers.RELEASE)], help="folders of programs")
    parser.add_argument("--rounds", type=int, default=3, help="stalls of each node [3]")
    options = parser.parse_args()
    print("| Server | Worker at the third node | Worker that polls an empty queue first |\n| --- | --: | --: |")
    for programs in options.bin:
        waiting, polling = (measure_disque(programs, is_polling, options.rounds) for is_polling in (False, True))
        print(f"| {programs} | {waiting:.2f} | {polling:.2f} |", flush=True)
    print(f"| NATS | {measure_nats(options.rounds):.2f} | |")


if __name__ == "__main__":
    main()
