"""The servers and worker programs of one cell of the matrix."""

import collections
import contextlib
import os
import pathlib
import random
import re
import signal
import socket
import ssl
import subprocess
import sys
import threading
import time

sys.path.append(str(pathlib.Path(__file__).resolve().parents[3] / "clients/python/tests"))
from balancer import Balancer, hidden

PATIENCE = 60
RETRY = 3
# For jobs that must run once: no stall ends this lease.
LONG_RETRY = 600
CERTIFICATES = pathlib.Path(__file__).resolve().parents[2] / "tls"
CA, CERT, KEY = (str(CERTIFICATES / name) for name in ("authority.crt", "client.crt", "client.key"))
# These and the bus ports, 10,000 above, are below the ephemeral range.
PORTS = iter(random.sample(range(10_000, 20_000), 10_000))


def wait_until(condition, what):
    deadline = time.monotonic() + PATIENCE
    while not (value := condition()):
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out waiting until {what}")
        time.sleep(0.02)
    return value


def free_port():
    for port in PORTS:
        with contextlib.suppress(OSError):
            for number in (port, port + 10_000):
                # No listen(): a child that another thread is starting holds a copy, which would block the server.
                with socket.socket() as probe:
                    probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                    probe.bind(("127.0.0.1", number))
            return port
    raise AssertionError("no port is free")


def process_ids():
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]


def kill_programs(variable, directory):
    """Kill a cell's programs and their descendants, which have its directory in this environment variable.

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


def read_reply(file):
    line = file.readline()
    kind, rest = line[:1], line[1:-2]
    if kind in (b"", b"-"):
        raise OSError(rest.decode() or "the connection was closed")
    if kind == b"+":
        return rest
    if kind == b":":
        return int(rest)
    if rest == b"-1":
        return None
    return [read_reply(file) for _ in range(int(rest))] if kind == b"*" else file.read(int(rest) + 2)[:-2]


class Node:
    def __init__(self, directory, port, seeds, tls=False, is_hidden=False, options=()):
        self.port, self.tls = port, tls
        self.url = f"{'disques' if tls else 'disque'}://127.0.0.1:{port}"
        self.directory = directory / str(port)
        self.directory.mkdir()
        self.options = ["--bind", "127.0.0.1", "--dir", self.directory, "--appendonly", "yes", *options]
        if is_hidden:
            self.options += hidden(port, free_port())
        if len(seeds) > 1:
            self.options += ["--cluster-seeds", *(f"127.0.0.1:{seed}" for seed in seeds)]
        if tls:
            self.options += ["--port", "0", "--tls-port", str(port), "--tls-auth-clients", "yes"]
            self.options += ["--tls-ca-cert-file", CA, "--tls-cert-file", CERTIFICATES / "server.crt"]
            self.options += ["--tls-key-file", CERTIFICATES / "server.key"]
        else:
            self.options += ["--port", str(port)]
        self.start()

    def start(self):
        with (self.directory / "log").open("a") as log:
            self.process = subprocess.Popen([os.environ["DISQUE_SERVER"], *self.options], stdout=log, stderr=log)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def ask(self, *words):
        words = [word if isinstance(word, bytes) else str(word).encode() for word in words]
        connection = socket.create_connection(("127.0.0.1", self.port), PATIENCE)
        if self.tls:
            context = ssl.create_default_context(cafile=CA)
            context.load_cert_chain(CERT, KEY)
            connection = context.wrap_socket(connection, server_hostname="127.0.0.1")
        with connection, connection.makefile("rb") as file:
            connection.sendall(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in words))
            return read_reply(file)

    def sees(self, peers):
        try:
            self.ask("QLEN", "first")
            return b"cluster_reachable_nodes:%d" % peers in self.ask("CLUSTER", "INFO")
        except OSError:
            return False

    def blocked_clients(self, queue="first"):
        fields = self.ask("QSTAT", queue) or []
        return dict(zip(fields[::2], fields[1::2], strict=True)).get(b"blocked", 0)

    def renewals(self):
        found = re.search(rb"cmdstat_working:calls=(\d+)", self.ask("INFO", "commandstats"))
        return int(found[1]) if found else 0

    def unfinished(self, queue):
        return self.ask("JSCAN", "BUSYLOOP", "QUEUE", queue, "STATE", "queued", "STATE", "active")[1]


def start_cluster(cleanup, directory, count, **options):
    """Return nodes that see each other. `cleanup` is the `ExitStack` that kills them."""
    ports, nodes = [free_port() for _ in range(count)], []
    for port in ports:
        nodes.append(Node(directory, port, ports, **options))
        cleanup.callback(nodes[-1].kill)
    wait_until(lambda: all(node.sees(count - 1) for node in nodes), "the cluster is up")
    return nodes


class Program:
    """A worker program in a process group of its own. `seen[word][name]` counts its lines `word name`."""

    def __init__(self, command, role, url, directory, retry):
        environment = {"FAULTS_ROLE": role, "FAULTS_URL": url, "FAULTS_RETRY": str(retry), "FAULTS_DIR": str(directory)}
        if url.startswith("disques:"):
            environment |= {"FAULTS_CA": CA, "FAULTS_CERT": CERT, "FAULTS_KEY": KEY}
        self.log = directory / f"{role}.log"
        self.seen = {word: collections.Counter() for word in ("added", "failed", "started", "done")}
        with self.log.open("a") as log:
            self.process = subprocess.Popen(
                command,
                env=os.environ | environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                start_new_session=True,
            )
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self):
        with self.process.stdout as lines:
            for line in lines:
                word, _, name = line.decode(errors="replace").strip().partition(" ")
                if word in self.seen:
                    self.seen[word][name] += 1

    def send(self, line):
        os.write(self.process.stdin.fileno(), f"{line}\n".encode())

    def kill(self):
        self.process.kill()
        self.process.wait()
        self.process.stdin.close()


class Cell(contextlib.ExitStack):
    """A cluster, one producer and one worker."""

    def __init__(self, name, command, directory):
        super().__init__()
        self.name, self.command, self.directory = name, command, directory
        self.count = 0
        self.callback(kill_programs, "FAULTS_DIR", directory)

    def start(self, nodes, *, tls=False, retry=RETRY, balanced=False, role="work"):
        self.nodes = start_cluster(self, self.directory, nodes, tls=tls, is_hidden=balanced)
        ports = [node.port for node in self.nodes]
        self.url = f"disque://{self.enter_context(Balancer(ports)).address}" if balanced else self.nodes[0].url
        self.producer = self.program("add", retry)
        self.worker = self.program(role, retry)
        self.wait_done([self.add("ok")])

    def program(self, role, retry=RETRY):
        program = Program(self.command, role, self.url, self.directory, retry)
        self.callback(program.kill)
        return program

    def add(self, action, queue="first"):
        """Return the name of a confirmed job. A failed add is repeated under a new name."""

        def attempt():
            self.count += 1
            name, seen = f"job{self.count}", self.producer.seen
            self.producer.send(f"{queue} {name} {action}")
            wait_until(lambda: seen["added"][name] or seen["failed"][name], f"the producer reports {name}")
            return seen["added"][name] and name

        return wait_until(attempt, "the producer adds a job")

    def add_many(self, count, action, queue="first"):
        """Submit jobs without waiting for the producer."""
        for _ in range(count):
            self.count += 1
            self.producer.send(f"{queue} job{self.count} {action}")

    def wait_started(self, name):
        wait_until(lambda: self.worker.seen["started"][name], f"{name} starts")

    def wait_done(self, names):
        for name in names:
            wait_until(lambda name=name: self.worker.seen["done"][name], f"{name} is done")

    def wait_acknowledged(self, queue="first"):
        running = [node for node in self.nodes if node.process.poll() is None]
        wait_until(lambda: not any(node.unfinished(queue) for node in running), "all jobs are acknowledged")

    def resume(self, since):
        """Seconds from `since` until a new job has been added and done."""
        self.wait_done([self.add("ok")])
        return time.monotonic() - since

    def check_nothing_is_lost(self):
        self.add("ok")  # The producer has then answered everything before it.
        self.wait_done(list(self.producer.seen["added"]))
        assert self.worker.process.poll() is None, "the worker has exited"
