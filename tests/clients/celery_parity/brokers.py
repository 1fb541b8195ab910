"""Runs real Celery workers on Valkey or on a cluster of three nodes."""

import json
import os
import pathlib
import subprocess
import sys

from celery import Celery
from incidents.processes import Process
from processes import PATIENCE, kill_programs, start_cluster, wait_until
from servers import free_port

HERE = pathlib.Path(__file__).parent


def url_of(*nodes):
    return f"disque://{','.join(node.address for node in nodes)}"


class Deployment:
    """A broker, its workers and a client. On disque, the workers use the first node, and the client the second."""

    def __init__(self, broker, state, cleanup):
        self.broker, self.state, self.cleanup = broker, state, cleanup
        self.settings, self.started, self.nodes = {"broker_connection_retry_on_startup": True}, 0, []
        (state / "runs").touch()
        if broker == "disque":
            self.nodes = start_cluster(cleanup, 3)
            self.worker_url, self.client_url = url_of(*self.nodes), url_of(*self.nodes[1:], self.nodes[0])
        else:
            self.worker_url = self.client_url = self.start_valkey()
        cleanup.callback(kill_programs, "PARITY_STATE", state)
        self.app = cleanup.enter_context(Celery(set_as_current=False, broker=self.client_url, backend=self.client_url))

    def start_valkey(self):
        port = free_port()
        words = ["valkey-server", "--port", port, "--bind", "127.0.0.1", "--save", "", "--dir", self.state]
        valkey = Process(words, self.state / "valkey.log")
        self.cleanup.callback(valkey.kill)
        valkey.start()
        wait_until(lambda: "Ready to accept" in valkey.log.read_text(), "Valkey is ready")
        return f"redis://127.0.0.1:{port}"

    def configure(self, **settings):
        """Change the settings of the client, before its first use, and of later workers."""
        self.settings |= settings
        self.app.conf.update(settings)

    def celery(self, url, *arguments):
        """Start the command `celery`."""
        self.started += 1
        log = self.state / f"{self.started}-{arguments[0]}.log"
        settings = json.dumps({**self.settings, "broker_url": url, "result_backend": url})
        environment = {"PARITY_STATE": str(self.state), "PARITY_SETTINGS": settings}
        with log.open("w") as file:
            command = [sys.executable, "-m", "celery", "-A", "parity_tasks", *arguments]
            process = subprocess.Popen(command, cwd=HERE, env=os.environ | environment, stdout=file, stderr=file)
        self.cleanup.enter_context(process)
        self.cleanup.callback(process.kill)
        process.log = log.read_text
        return process

    def command(self, *arguments):
        """Run a client in a new process. Return its output, or None if it fails."""
        process = self.celery(self.client_url, *arguments)
        return process.log() if process.wait(PATIENCE) == 0 else None

    def work(self, pool, *options, name="a"):
        """Start a worker that runs one task at a time, and wait until it receives control commands."""
        options = ["-P", pool, "-c", "1", "-n", f"{name}@host", "-l", "info", "--without-mingle", *options]
        worker = self.celery(self.worker_url, "worker", *options)
        wait_until(lambda: " ready." in worker.log() or worker.poll() is not None, "the worker is ready")
        # Under gevent, the control commands have a greenlet and a connection of their own.
        mark = f"mark-{self.started}"
        wait_until(lambda: worker.poll() is not None or self.has_received(worker, mark), "it receives commands")
        assert worker.poll() is None
        return worker

    def has_received(self, worker, mark):
        """Broadcast a command that changes nothing, and return whether the worker has logged one such."""
        self.app.control.broadcast("revoke", {"task_id": mark}, destination=[worker.args[worker.args.index("-n") + 1]])
        return f"revoked: {mark}" in worker.log()

    def send(self, task, *arguments, **options):
        return self.app.send_task(task, arguments, **options)

    def runs(self):
        return (self.state / "runs").read_text().split()

    def wait_for(self, *names):
        wait_until(lambda: set(names) <= set(self.runs()), f"these have run: {names}")

    def open_gate(self):
        (self.state / "gate").touch()

    def finish(self):
        """Run one more task, so that the earlier ones have had their turn. Return those that have run."""
        self.send("note", "last")
        self.wait_for("last")
        return [name for name in self.runs() if name != "last"]

    def has_passed_on_commands(self):
        """Whether no control command is left on a node. Valkey writes each to its subscribers at once."""
        return not any(
            node.unfinished(queue)
            for node in self.nodes
            for queue in node.ask("QSCAN", "BUSYLOOP")[1]
            if queue.endswith(b".pidbox") and not queue.startswith(b"kombu.")
        )
