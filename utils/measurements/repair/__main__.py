"""Measures how fast three nodes restore their replicas, and what that costs a producer.

The first node has added a backlog of 100-byte jobs. The third is restarted, and later replaced by an empty node. The
rates count from the moment at which that node is up. Each server runs twice: idle, and beside a producer that adds 200
jobs per second at the first node. Its latency is the median during the event, divided by that before.

On NATS JetStream, a follower of a stream with three replicas restarts without its files.

Needs a release build, nats-server (NATS_SERVER chooses another program), and what `utils/measure incidents` needs to
install the packages.
"""

import argparse
import contextlib
import http.client
import json
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import jetstream
import servers
from incidents.node import HOST

from resp import BATCH, Client

BODY = b"x" * 100
OPTIONS = ("--appendonly", "yes")
ADD_INTERVAL_SECONDS = 0.005
CALM_SECONDS = 2
PATIENCE_SECONDS = 600

Action = Callable[[], object]
# Each event has a name, the producer's add, and a function that returns when the event is over. The first is calm.
Events = Iterator[tuple[str, Action, Action]]


def stay_calm() -> None:
    time.sleep(CALM_SECONDS)


def disque_events(programs: Path, jobs: int) -> Events:
    def manage(*words: str) -> None:
        command = [str(programs / "disque"), "-p", str(nodes[0].port), "--cluster", *words]
        subprocess.run(command, check=True, capture_output=True, timeout=PATIENCE_SECONDS)

    def add() -> None:
        client.call("ADDJOB", "new", BODY, 0)

    def is_filled() -> bool:
        return int(nodes[2].call("INFO", "jobs").partition(b"registered_jobs:")[2].split()[0]) >= jobs

    with (
        tempfile.TemporaryDirectory() as folder,
        servers.started(*[programs] * 3, options=OPTIONS) as nodes,
        contextlib.closing(Client(nodes[0].port)) as client,
    ):
        client.add_jobs("backlog", jobs, body=BODY)
        manage("wait")
        yield "calm", add, stay_calm
        nodes[2].process.terminate()
        nodes[2].process.wait()
        nodes[2].start(programs)
        yield "`wait` after a restart", add, lambda: manage("wait")
        lost = nodes[2].call("CLUSTER", "MYID")
        nodes[2].kill()
        for node in nodes[:2]:
            node.call("CLUSTER", "FORGET", lost)
        nodes[2] = servers.Node(Path(folder, "replacement"), programs, OPTIONS)
        client.call("CLUSTER", "MEET", HOST, nodes[2].port)
        yield "filling a replacement", add, lambda: servers.wait_for(is_filled, PATIENCE_SECONDS)
        yield "`wait` after that", add, lambda: manage("wait")


def nats_events(jobs: int) -> Events:
    def add() -> None:
        client.publish(BODY)

    def is_filled() -> bool:
        with contextlib.closing(http.client.HTTPConnection(HOST, http_ports[2], timeout=30)) as connection:
            connection.request("GET", "/jsz")
            return int(json.load(connection.getresponse())["messages"]) >= jobs

    with (
        jetstream.started() as (run, http_ports),
        contextlib.closing(jetstream.Connection(run.client_ports[0])) as client,
    ):
        for start in range(0, jobs, BATCH):
            client.publish(BODY, min(BATCH, jobs - start))
        servers.wait_for(is_filled, PATIENCE_SECONDS)
        yield "calm", add, stay_calm
        run.nodes[2].process.kill()
        shutil.rmtree(run.nodes[2].folder / "jetstream")
        run.nodes[2].process.start()
        servers.wait_for(run.nodes[2].is_ready)
        yield "filling a replacement", add, lambda: servers.wait_for(is_filled, PATIENCE_SECONDS)


def seconds_of(action: Action) -> float:
    began = time.monotonic()
    action()
    return time.monotonic() - began


def beside_producer(add: Action, event: Action) -> tuple[float, float]:
    """Returns the seconds of the event, and the median seconds of an add meanwhile."""
    with ThreadPoolExecutor() as pool:
        running, latencies = pool.submit(seconds_of, event), [seconds_of(add)]
        while not running.done():
            time.sleep(ADD_INTERVAL_SECONDS)
            latencies.append(seconds_of(add))
        return running.result(), statistics.median(latencies)


def report(server: str, idle_events: Events, busy_events: Events, jobs: int) -> None:
    idle = {name: seconds_of(event) for name, _, event in idle_events}
    busy = {name: beside_producer(add, event) for name, add, event in busy_events}
    _, calm = busy.pop("calm")
    for name, (seconds, latency) in busy.items():
        rates = f"{jobs / idle[name]:,.0f} | {jobs / seconds:,.0f}"
        print(f"| {server} | {name} | {rates} | {latency / calm:.1f} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(
        "utils/measure repair", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--bin", type=Path, nargs="+", default=[Path(servers.RELEASE)], help="folders of programs")
    parser.add_argument("--jobs", type=int, default=300_000, help="in the backlog [300000]")
    options = parser.parse_args()
    jobs = options.jobs
    print("| Server | Event | Jobs per second | Beside a producer | Its latency |\n| --- | --- | --: | --: | --: |")
    for programs in options.bin:
        report(str(programs), disque_events(programs, jobs), disque_events(programs, jobs), jobs)
    report("NATS", nats_events(jobs), nats_events(jobs), jobs)


if __name__ == "__main__":
    main()
