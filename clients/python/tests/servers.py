"""Real servers for the tests, from the program that DISQUE_SERVER names."""

from __future__ import annotations

import os
import random
import shutil
import socket
import subprocess
import tempfile
import time

PATIENCE = 20.0

_reservations: list[socket.socket] = []


def free_port() -> int:
    """Below the ports that the system gives to outgoing connections, and so is the one for nodes, 10000 above."""
    while True:
        port = random.randrange(10_000, 20_000)
        if _reserve(port) and all(_is_free(number) for number in (port, port + 10_000)):
            return port


def _reserve(port: int) -> bool:
    """Holds the UDP port of the same number until the process ends, so that no concurrent test picks the TCP port."""
    reservation = socket.socket(type=socket.SOCK_DGRAM)
    try:
        reservation.bind(("127.0.0.1", port))
    except OSError:
        reservation.close()
        return False
    _reservations.append(reservation)
    return True


def _is_free(port: int) -> bool:
    with socket.socket() as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            listener.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True


def _answers(port: int) -> bool:
    """Asks by connecting: who tries to listen instead may be in the way of the server."""
    try:
        socket.create_connection(("127.0.0.1", port), timeout=PATIENCE).close()
    except OSError:
        return False
    return True


class Server:
    """One server; it can be killed and started again with what it knows."""

    def __init__(self, *options: str, port: int | None = None) -> None:
        self.port = port or free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.options = options
        self.dir = tempfile.mkdtemp(prefix="disque-python-")
        self.start()

    def start(self) -> None:
        self.process = subprocess.Popen(
            [os.environ["DISQUE_SERVER"], "--port", str(self.port), "--bind", "127.0.0.1", "--dir", self.dir, "--appendonly", "no", *self.options],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        eventually(lambda: _answers(self.port), "the server listens")

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def has_done(self, queue: str) -> bool:
        """Whether no job of the queue waits or is with a worker."""
        from disque import Disque

        with Disque(self.address) as disque:
            facts = disque.queue(queue)
            return facts is not None and facts["len"] == facts["in-flight"] == 0

    def remove(self) -> None:
        self.kill()
        shutil.rmtree(self.dir, ignore_errors=True)


def cluster(count: int, *options: str) -> list[Server]:
    """Servers that know each other."""
    ports = [free_port() for _ in range(count)]
    seeds = [f"127.0.0.1:{port}" for port in ports]
    servers = [Server("--cluster-seeds", *seeds, *options, port=port) for port in ports]
    await_members(servers)
    return servers


def await_members(servers: list[Server]) -> None:
    """Waits until each server has loaded its file and reaches every other."""
    from disque import Disque

    for server in servers:
        # A node refuses HELLO while it loads, and the default rounds last less than two seconds.
        with Disque(server.address, rounds=16) as disque:
            eventually(
                lambda: {"loading:0", f"cluster_reachable_nodes:{len(servers) - 1}"} <= set(disque.command("INFO").decode().split()),
                "the nodes know each other",
            )


def eventually(holds, what: str) -> None:
    """Waits for something that must come."""
    until = time.monotonic() + PATIENCE
    while not holds():
        if time.monotonic() > until:
            raise AssertionError(f"waited in vain until {what}")
        time.sleep(0.005)
