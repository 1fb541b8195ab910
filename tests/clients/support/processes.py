"""Starts servers, waits for conditions, and kills the programs that a test leaves."""

import contextlib
import os
import pathlib
import re
import signal
import ssl
import time

from balancer import hidden
from servers import Server, free_port

from resp import Client, ServerError

PATIENCE = 60
CERTIFICATES = pathlib.Path(__file__).resolve().parents[2] / "tls"
CA, CERT, KEY = (str(CERTIFICATES / name) for name in ("authority.crt", "client.crt", "client.key"))


def wait_until(condition, what):
    deadline = time.monotonic() + PATIENCE
    while not (value := condition()):
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out waiting until {what}")
        time.sleep(0.02)
    return value


def process_ids():
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]


def kill_programs(variable, directory):
    """Kill a test's programs and their descendants, which have its directory in this environment variable.

    A signal to their process group would miss worker processes, which lead groups of their own.
    """
    mark, has_found = f"{variable}={directory}\0".encode(), True
    while has_found:
        has_found = False
        for pid in process_ids():
            with contextlib.suppress(OSError):
                if mark in pathlib.Path(f"/proc/{pid}/environ").read_bytes():
                    os.kill(pid, signal.SIGKILL)
                    has_found = True


class Node(Server):
    def __init__(self, port, seeds, tls=False, is_hidden=False, options=()):
        self.url = f"{'disques' if tls else 'disque'}://127.0.0.1:{port}"
        self.tls = ssl.create_default_context(cafile=CA) if tls else None
        options = ["--appendonly", "yes", *options]
        if is_hidden:
            options += hidden(port, free_port())
        if len(seeds) > 1:
            options += ["--cluster-seeds", *(f"127.0.0.1:{seed}" for seed in seeds)]
        if tls:
            self.tls.load_cert_chain(CERT, KEY)
            options += ["--port", "0", "--tls-port", str(port), "--tls-auth-clients", "yes", "--tls-ca-cert-file", CA]
            options += ["--tls-cert-file", CERTIFICATES / "server.crt", "--tls-key-file", CERTIFICATES / "server.key"]
            options += ["--cluster-secret", "0123456789abcdef"]
        super().__init__(*options, port=port)

    def ask(self, *words):
        with contextlib.closing(Client(self.port, PATIENCE, tls=self.tls)) as client:
            return client.call(*words)

    def sees(self, peers):
        try:
            self.ask("QLEN", "first")
            return b"cluster_reachable_nodes:%d" % peers in self.ask("CLUSTER", "INFO")
        except OSError, ServerError:
            return False

    def blocked_clients(self, queue="first"):
        fields = self.ask("QSTAT", queue) or []
        return dict(zip(fields[::2], fields[1::2], strict=True)).get(b"blocked", 0)

    def renewals(self):
        found = re.search(rb"cmdstat_working:calls=(\d+)", self.ask("INFO", "commandstats"))
        return int(found[1]) if found else 0

    def unfinished(self, queue):
        return self.ask("JSCAN", "BUSYLOOP", "QUEUE", queue, "STATE", "queued", "STATE", "active")[1]


def start_cluster(cleanup, count, **options):
    """Return nodes that see each other. `cleanup` is the `ExitStack` that kills them."""
    ports, nodes = [free_port() for _ in range(count)], []
    for port in ports:
        nodes.append(Node(port, ports, **options))
        cleanup.callback(nodes[-1].remove)
    wait_until(lambda: all(node.sees(count - 1) for node in nodes), "the cluster is up")
    return nodes
