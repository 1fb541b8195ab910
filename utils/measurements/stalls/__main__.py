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
import shutil
import signal
import socket
import statistics
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import servers
from incidents import packages
from incidents.nats_run import NatsRun
from incidents.node import HOST
from incidents.result import Result
from incidents.run import Settings
from incidents.runner import PORTS_PER_DRILL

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


@contextlib.contextmanager
def nats_publisher(port: int) -> Iterator[Add]:
    """Speaks the protocol itself, so that the client costs as little as that of disque."""
    with socket.create_connection((HOST, port)) as connection, connection.makefile("rb") as replies:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.sendall(b'CONNECT {"verbose":false}\r\nSUB confirmations 1\r\n')

        def publish() -> None:
            connection.sendall(b"PUB load confirmations 1\r\nx\r\n")
            while not (line := replies.readline()).startswith(b"{"):
                if line.startswith(b"PING"):
                    connection.sendall(b"PONG\r\n")
                elif not line:
                    raise SystemExit("NATS has closed the connection")
            if b'"error"' in line:
                raise SystemExit(f"NATS has refused a message: {line.decode()}")

        yield publish


def measure_nats(settings: Settings, stalls: int) -> float:
    with tempfile.TemporaryDirectory(prefix="disque-stalls-") as folder:
        ports = [servers.free_port() for _ in range(PORTS_PER_DRILL)]
        run = NatsRun(settings, Path(folder), ports, Result("stalls", "nats"))
        with run.cleanup:
            run.start_cluster()
            run.complete(run.python_program("nats_client", "prepare", "--ports", *run.client_ports))
            with nats_publisher(run.client_ports[0]) as publish:
                return share_kept(publish, run.nodes[2].process.pid, stalls)


def main() -> None:
    parser = argparse.ArgumentParser(
        "utils/measure stalls", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--bin", type=Path, nargs="+", default=[Path(servers.RELEASE)], help="folders of programs")
    parser.add_argument("--stalls", type=int, default=5, help="per figure [5]")
    options = parser.parse_args()
    nats_server = shutil.which(os.environ.get("NATS_SERVER", "nats-server"))
    if not nats_server:
        parser.error("nats-server is missing")
    folders = [folder.resolve() for folder in options.bin]
    installed = packages.install(Path(servers.ROOT, "clients"))
    nats = measure_nats(Settings(folders[0], installed, os.path.abspath(nats_server), is_short=False), options.stalls)
    print(f"| Programs | Adds | Share kept | Relative to NATS, which keeps {nats:.2f} |\n| --- | --- | --: | --: |")
    for programs, (name, option) in itertools.product(folders, OPTIONS.items()):
        share = measure_disque(programs, option, options.stalls)
        print(f"| {programs} | {name} | {share:.2f} | {share / nats:.2f} |", flush=True)


if __name__ == "__main__":
    main()
