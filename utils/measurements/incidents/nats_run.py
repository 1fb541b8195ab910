"""A run of a drill on NATS JetStream, for comparison. programs/nats_client.py describes its streams."""

import socket

from .node import BUS_PORT_OFFSET, HOST, Node
from .processes import Process
from .run import WAITING, WAITING_JOBS, Run

# NATS has neither ordered groups nor a rate limit for pull consumers.
KINDS = ("plain", "keyed")
# The worker for the waiting jobs begins to fetch when this file exists in the drill's folder.
FETCH_FILE = "fetch-waiting-jobs"
# Longer than the 30 seconds after which NATS delivers an unacknowledged message again.
SETTLE_SECONDS = 90


class NatsNode(Node):
    def is_ready(self) -> bool:
        try:
            with socket.create_connection((HOST, self.port), timeout=1) as connection:
                return connection.recv(4) == b"INFO"
        except OSError:
            return False


class NatsRun(Run[NatsNode]):
    def start(self) -> None:
        self.start_cluster()
        ports = ["--ports", *self.client_ports]
        self.complete(self.python_program("nats_client", "prepare", *ports, "--waiting-jobs", WAITING_JOBS))
        self._has_waiting_jobs = True
        self.launch(self.python_program("nats_client", "work", *ports))
        self.launch(self.python_program("nats_client", WAITING, *ports))
        self.start_producer(self.python_program("nats_client", "produce", *ports, "--rate", self.rate), KINDS)

    def start_cluster(self) -> list[int]:
        """Returns the nodes' ports for monitoring."""
        http_ports = [self.take_port() for _ in self.client_ports]
        routes = [f"nats://{HOST}:{port + BUS_PORT_OFFSET}" for port in self.client_ports]
        for number, port in enumerate(self.client_ports):
            folder = self.node_folder(number)
            words = [self.settings.nats_server, "-a", HOST, "-p", port, "-n", folder.name, "-js", "-sd", folder]
            words += ["--cluster_name", "drill", "--cluster", routes[number], "--http_port", http_ports[number]]
            words += ["--routes", ",".join(route for route in routes if route != routes[number])]
            self.nodes.append(NatsNode(self.launch(Process(words, folder.with_suffix(".log"))), port, folder))
        self.require(lambda: all(node.is_ready() for node in self.nodes), "the start of the nodes")
        return http_ports

    def fetch_waiting_jobs(self) -> None:
        (self.folder / FETCH_FILE).touch()

    def _settle(self) -> None:
        self.wait(lambda: not self.ledger.missing(), SETTLE_SECONDS, pause=0.3)
        self.result.lost = len(self.ledger.missing())
