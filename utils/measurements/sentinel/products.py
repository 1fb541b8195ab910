"""Disque and Valkey on three machines, behind one interface."""

from pathlib import Path
from typing import Any

from incidents.network import Network
from incidents.node import DisqueNode
from incidents.processes import Process

from resp import Client, Word

NAME = "disque"
# The network is private, so these ports are free.
PORT, HTTP_PORT, SENTINEL_PORT = 7711, 8711, 26379


def ask(host: str, port: int, *words: Word) -> Any:
    client = Client(port, 5, host)
    try:
        return client.call(*words)
    finally:
        client.close()


class Disque:
    sentinel_port = PORT

    def __init__(self, network: Network, folder: Path, programs: Path) -> None:
        seeds = [f"{host}:{PORT}" for host in network.addresses]
        # The processes of each machine.
        self.machines: list[list[Process]] = []
        for number, host in enumerate(network.addresses):
            options = ["--bind", host, "--cluster-seeds", *seeds]
            node = DisqueNode(programs, PORT, HTTP_PORT, folder / str(number), options, network.launcher(number))
            self.machines.append([node.process])

    def is_ready(self, host: str) -> bool:
        return len(ask(host, PORT, "SENTINEL", "SENTINELS", NAME)) == 2

    def drain(self, host: str) -> None:
        ask(host, PORT, "CLUSTER", "LEAVING", "yes")

    def add(self, client: Any, job: int) -> None:
        client.execute_command("ADDJOB", "jobs", job, 5000, "DEDUP", job, "WINDOW", "2m")

    def fetch(self, client: Any) -> tuple[int, list[Word]] | None:
        """Returns a job, and the command that acknowledges it."""
        jobs = client.execute_command("GETJOB", "TIMEOUT", 1000, "LEASE", 5, "FROM", "jobs")
        if jobs:
            return int(jobs[0][2]), ["ACKJOB", jobs[0][1]]
        client.execute_command("SENTINEL", "MASTER", NAME)
        return None

    def recover(self, client: Any) -> None:
        """Does nothing, because unacknowledged jobs return when their leases end."""


class Valkey:
    sentinel_port = SENTINEL_PORT

    def __init__(self, network: Network, folder: Path, program: str, down_after_ms: int) -> None:
        first = network.addresses[0]
        self.machines: list[list[Process]] = []
        for number, host in enumerate(network.addresses):
            home = folder / str(number)
            home.mkdir()
            (home / "sentinel.conf").write_text(
                f"sentinel monitor {NAME} {first} {PORT} 2\n"
                f"sentinel down-after-milliseconds {NAME} {down_after_ms}\n"
                f"sentinel failover-timeout {NAME} 10000\n"
            )
            start, common = [*network.launcher(number), program], ["--bind", host, "--protected-mode", "no"]
            server = [*start, *common, "--port", PORT, "--appendonly", "yes", "--repl-diskless-sync-delay", 0]
            # Without these, a master that is cut off would keep its clients and confirm their jobs.
            server += ["--min-replicas-to-write", 1, "--min-replicas-max-lag", 2]
            server += ["--replicaof", first, PORT] if number else []
            sentinel = [*start, home / "sentinel.conf", "--sentinel", *common, "--port", SENTINEL_PORT]
            self.machines.append([Process(server, home / "server.log"), Process(sentinel, home / "sentinel.log")])

    def is_ready(self, host: str) -> bool:
        replicas, sentinels = (ask(host, SENTINEL_PORT, "SENTINEL", word, NAME) for word in ("REPLICAS", "SENTINELS"))
        return len(sentinels) == sum(b"ok" in replica for replica in replicas) == 2

    def drain(self, host: str) -> None:
        ask(host, SENTINEL_PORT, "SENTINEL", "FAILOVER", NAME, "COORDINATED")

    def add(self, client: Any, job: int) -> None:
        client.lpush("jobs", job)

    def fetch(self, client: Any) -> tuple[int, list[Word]] | None:
        job = client.blmove("jobs", "running", 1, "RIGHT", "LEFT")
        return None if job is None else (int(job), ["LREM", "running", 1, job])

    def recover(self, client: Any) -> None:
        """Queues the jobs again that were fetched and not acknowledged."""
        while client.lmove("running", "jobs"):
            pass
