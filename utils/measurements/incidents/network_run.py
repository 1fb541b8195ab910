"""A run of a drill in which each node has a machine of its own, with its own address and wall clock."""

import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from .disque_run import DisqueRun
from .ledger import RUST_QUEUE
from .network import Network
from .node import DisqueNode
from .processes import Process
from .run import Settings

# The queue of each language's producer and worker.
QUEUES = {"python": "python", "node": "node", "rust": RUST_QUEUE}
RUST_PROGRAM = "examples/faults-worker"
# The ports of the first node. Each node has others, because the ledger tells nodes apart by their ports.
PORT, HTTP_PORT = 7711, 8711


def missing_requirement(settings: Settings) -> str | None:
    if os.geteuid() != 0 or not os.path.exists("/dev/net/tun"):
        return "root and TUN devices"
    tools = ("ip", "tc", "nft", "nsenter", "faketime", str(settings.programs / RUST_PROGRAM))
    return next((tool for tool in tools if not shutil.which(tool)), None)


class NetworkRun(DisqueRun):
    network: Network
    # A drill may change these before the cluster starts.
    round_trip_ms = 10
    megabits_per_second = 20
    socket_buffer_bytes: int | None = None

    def start_cluster(self, *options: object, size: int = 3, bus_ports: Sequence[int] = ()) -> None:
        assert not bus_ports
        self.network = network = Network(size, self.folder)
        if self.socket_buffer_bytes:
            network.limit_socket_buffers(self.socket_buffer_bytes)
        self.launch(self.python_program("links", self.round_trip_ms, self.megabits_per_second))
        seeds = [f"{network.name(number)}:{PORT + number}" for number in range(size)]
        for number in range(size):
            words = ["--bind", "0.0.0.0", "--http-bind", "0.0.0.0", "--protected-mode", "no"]
            words += [*map(str, options), "--cluster-seeds", *seeds]
            launcher = [*network.launcher(number), *self._clock_launcher(number)]
            ports = (PORT + number, HTTP_PORT + number)
            self.nodes.append(DisqueNode(self.settings.programs, *ports, self.node_folder(number), words, launcher))
            self.nodes[-1].host = network.addresses[number]
        self._launch_nodes()

    def _require_cluster(self) -> None:
        if not any(self._clock_file(number).exists() for number in range(len(self.nodes))):
            return super()._require_cluster()
        # A wrong clock fails the check.
        self.require(lambda: not any(node.number("cluster_unmet_seeds") for node in self.nodes), "the nodes to meet")

    def set_clock(self, number: int, ahead_seconds: int) -> None:
        """Steps a node's wall clock. The first call must come before the cluster starts."""
        temporary = self.folder / "clock.tmp"
        temporary.write_text(f"{ahead_seconds:+}\n")
        temporary.replace(self._clock_file(number))

    def _clock_file(self, number: int) -> Path:
        return self.node_folder(number).with_suffix(".clock")

    def _clock_launcher(self, number: int) -> list[str]:
        if not self._clock_file(number).exists():
            return []
        # The program `faketime` would stay between the drill and the server, so only its library is used.
        library = subprocess.check_output(["faketime", "-m", "now", "printenv", "LD_PRELOAD"], text=True).strip()
        file = f"FAKETIME_TIMESTAMP_FILE={self._clock_file(number)}"
        return ["env", f"LD_PRELOAD={library}", file, "FAKETIME_NO_CACHE=1", "FAKETIME_DONT_FAKE_MONOTONIC=1"]

    def start_package_workers(self, node: DisqueNode) -> None:
        """Starts a worker for each of `QUEUES`, which is given only this node's address."""
        for language in ("python", "node"):
            self.start_workers(QUEUES[language], languages=[language], at=node)
        self.launch(self.python_program("rust", self.settings.programs / RUST_PROGRAM, node.address))

    def start_package_producers(self, node: DisqueNode) -> list[Process]:
        """Starts a producer for each of `QUEUES`, which is given only this node's address."""
        script = Path(__file__).parent / "programs" / "tasks.cjs"
        producers = [
            self.python_program("steady", self.rate, environment=self._application(["python"], 1, node)),
            self.program("node-producer", ["node", script, self.rate], self._application(["node"], 1, node)),
            self.python_program("rust", self.settings.programs / RUST_PROGRAM, node.address, self.rate),
        ]
        return [self.launch(producer) for producer in producers]

    def wait_for_packages(self) -> None:
        """Waits until the worker of each language has run a job."""

        def all_have_run() -> bool:
            self.ledger.refresh()
            return all(queue in self.ledger.run_times for queue in QUEUES.values())

        self.require(all_have_run, "the first job in each language")
