"""Measures how long a producer and a worker in redis-py's Sentinel mode pause, on disque and on Valkey.

Each product runs on three machines of a private network, with an append-only file. For Valkey, each machine has a
server and a Sentinel, with a quorum of 2, failover-timeout 10000, min-replicas-to-write 1 and min-replicas-max-lag 2.
The event hits the master's machine, which the clients also ask first.

  stop, kill, freeze   SIGTERM, SIGKILL, SIGSTOP
  drain                CLUSTER LEAVING yes; for Valkey, SENTINEL FAILOVER with COORDINATED
  cut                  packets between that machine and the other two are dropped, and clients still reach it

The clients have the timeouts of examples/workers, and repeat a failed command after 0.2 s. Only the library reconnects.
The producer adds a job every 10 ms. A pause is the longest time between two successes, in seconds: the median of the
rounds, and their range. It is `inf` if the client has not resumed after 30 s. `lost` counts confirmed jobs that never
ran, and `repeated` further runs, over all rounds. The exit code is 1 if disque loses a job or a client does not resume.

Needs root, nft, redis-py and a release build. Without valkey-server, micromamba installs it from conda-forge.
"""

import argparse
import contextlib
import itertools
import math
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import redis
from incidents.network import Network
from incidents.node import REQUEST_ERRORS
from incidents.processes import Process
from peer_servers import find_valkey
from redis.backoff import NoBackoff
from redis.retry import Retry
from servers import RELEASE, wait_for

from .products import NAME, Disque, Valkey, ask

EVENTS = ["stop", "drain", "kill", "freeze", "cut"]
# The load continues at least this long after the event, so that a late pause is seen too.
OBSERVED_SECONDS = 12
# How long after the event the clients may take to resume.
RESUME_SECONDS = 30
PATIENCE_SECONDS = 120
# How long the worker may take for the last jobs. It is longer than a lease.
LINGER_SECONDS = 10


@dataclass
class Round:
    producer: float
    worker: float
    lost: int
    repeated: int


class Loop(threading.Thread):
    """Repeats `step` with a client of its own, and leaves reconnecting to the library."""

    def __init__(self, sentinels: list[tuple[str, int]], step: Callable[[Any], None]) -> None:
        super().__init__(daemon=True)
        options: dict[str, Any] = {"socket_connect_timeout": 1, "retry": Retry(NoBackoff(), 0)}
        self.sentinel = redis.Sentinel(sentinels, sentinel_kwargs=options | {"socket_timeout": 1})
        self.client = self.sentinel.master_for(NAME, socket_timeout=4, **options)
        self.step, self.is_stopping = step, False
        self.last_error: redis.RedisError | None = None
        self.start()

    def run(self) -> None:
        while not self.is_stopping:
            try:
                self.step(self.client)
            except redis.RedisError as error:
                self.last_error = error
                time.sleep(0.2)

    def stop(self) -> None:
        self.is_stopping = True
        self.join()


class Load:
    """The steps of the producer and the worker. A job is its position in `add_times`."""

    def __init__(self, product: Disque | Valkey) -> None:
        self.product = product
        self.add_times: list[float] = []
        self.run_times: list[float] = []
        self.done: set[int] = set()
        self.acknowledgement: list[Any] = []

    def produce(self, client: Any) -> None:
        self.product.add(client, len(self.add_times))
        self.add_times.append(time.monotonic())
        time.sleep(0.01)

    def work(self, client: Any) -> None:
        if self.acknowledgement:
            client.execute_command(*self.acknowledgement)
            self.acknowledgement = []
        elif fetched := self.product.fetch(client):
            job, self.acknowledgement = fetched
            self.done.add(job)
            self.run_times.append(time.monotonic())
        else:
            self.product.recover(client)

    def missing(self) -> int:
        return sum(job not in self.done for job in range(len(self.add_times)))


def longest_pause(times: list[float], since: float, until: float) -> float:
    if times[-1] <= until:
        return math.inf
    return max(end - start for start, end in itertools.pairwise(times) if end > since and start < until)


def measure(product: Disque | Valkey, network: Network, event: str, cleanup: contextlib.ExitStack) -> Round:
    def is_ready() -> bool:
        with contextlib.suppress(*REQUEST_ERRORS):
            return all(map(product.is_ready, network.addresses))
        return False

    cleanup.callback(network.heal)
    for process in itertools.chain(*product.machines):
        cleanup.callback(process.kill)
        process.start()
    wait_for(is_ready, PATIENCE_SECONDS)
    master = ask(network.addresses[0], product.sentinel_port, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME)[0].decode()
    target = network.addresses.index(master)
    others = [machine for machine in range(3) if machine != target]
    sentinels = [(network.addresses[machine], product.sentinel_port) for machine in (target, *others)]
    load = Load(product)
    producer, worker = Loop(sentinels, load.produce), Loop(sentinels, load.work)
    cleanup.callback(producer.stop)
    cleanup.callback(worker.stop)
    wait_for(lambda: len(load.done) >= 100, PATIENCE_SECONDS)

    begin = time.monotonic()
    if event == "drain":
        product.drain(master)
    elif event == "cut":
        network.cut(target, others)
    else:
        for process in product.machines[target]:
            getattr(process, event)()
    end = begin + OBSERVED_SECONDS

    def have_resumed() -> bool:
        return min(load.add_times[-1], load.run_times[-1]) > end

    wait_for(lambda: have_resumed() or time.monotonic() > begin + RESUME_SECONDS, PATIENCE_SECONDS)
    if not have_resumed():
        print(f"not resumed; producer: {producer.last_error}; worker: {worker.last_error}", file=sys.stderr)
    producer.stop()
    deadline = time.monotonic() + LINGER_SECONDS
    wait_for(lambda: not load.missing() or time.monotonic() > deadline)
    worker.stop()
    adding, running = (longest_pause(times, begin, end) for times in (load.add_times, load.run_times))
    return Round(adding, running, load.missing(), len(load.run_times) - len(load.done))


def print_table(results: dict[tuple[str, str], list[Round]]) -> None:
    def spread(times: list[float]) -> str:
        return f"{statistics.median(times):.2f} ({min(times):.2f}-{max(times):.2f})"

    row = "{:8}{:8}{:>22}{:>22}{:>6}{:>10}".format
    print(row("event", "server", "producer's pause", "worker's pause", "lost", "repeated"))
    for key, rounds in results.items():
        pauses = spread([each.producer for each in rounds]), spread([each.worker for each in rounds])
        print(row(*key, *pauses, sum(each.lost for each in rounds), sum(each.repeated for each in rounds)))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bin", type=Path, default=Path(RELEASE), help="the folder with disque-server")
    parser.add_argument("--rounds", type=int, default=3, help="[3]")
    parser.add_argument("--events", nargs="+", choices=EVENTS, default=EVENTS, help="[all]")
    parser.add_argument("--down-after", type=int, default=2000, metavar="MS", help="of the Sentinels [2000]")
    options = parser.parse_args()
    if min(options.rounds, options.down_after) < 1:
        parser.error("--rounds and --down-after must be positive")
    programs, valkey = options.bin.resolve(), find_valkey()
    for program in (programs / "disque-server", valkey):
        subprocess.run([program, "--version"], check=True)
    print(f"redis-py {redis.__version__}; Valkey: down-after-milliseconds {options.down_after}, ", end="")
    print("failover-timeout 10000, min-replicas-to-write 1, min-replicas-max-lag 2", flush=True)

    results: dict[tuple[str, str], list[Round]] = {}
    with tempfile.TemporaryDirectory() as root:
        network = Network(3, Path(root))
        Process([sys.executable, "-m", "incidents.programs.links", 0, 1000], Path(root, "links.log")).start()
        # Rounds are interleaved, so that other load on the machine affects all rows alike.
        for _, event, name in itertools.product(range(options.rounds), options.events, ("disque", "valkey")):
            place = network, Path(tempfile.mkdtemp(dir=root))
            product = Disque(*place, programs) if name == "disque" else Valkey(*place, valkey, options.down_after)
            with contextlib.ExitStack() as cleanup:
                results.setdefault((event, name), []).append(measure(product, network, event, cleanup))
            print(event, name, results[event, name][-1], file=sys.stderr)
    print_table(results)
    rounds = [each for event in options.events for each in results[event, "disque"]]
    return int(any(each.lost or math.inf in (each.producer, each.worker) for each in rounds))


if __name__ == "__main__":
    sys.exit(main())
