"""The servers and worker programs of one cell of the matrix."""

import collections
import contextlib
import os
import subprocess
import threading
import time

from balancer import Balancer
from installations import ENVIRONMENT
from processes import CA, CERT, KEY, kill_programs, start_cluster, wait_until

RETRY = 3
# For jobs that must run once: no stall ends this lease.
LONG_RETRY = 600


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
                env=ENVIRONMENT | environment,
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
        self.nodes = start_cluster(self, nodes, tls=tls, is_hidden=balanced)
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
