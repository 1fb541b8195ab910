"""Runs each example worker on three nodes, through failing jobs, the death of its node and a shutdown.

    DISQUE_SERVER=/path/to/disque-server python3 examples/workers/tests/check.py [ruby] [php] [go]

It needs Debian's ruby, ruby-redis, php-cli, php-redis, golang-go and golang-github-gomodule-redigo-dev.
"""

import concurrent.futures
import contextlib
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import traceback

WORKERS = pathlib.Path(__file__).resolve().parents[1]
sys.dont_write_bytecode = True
sys.path.append(str(WORKERS.parents[1] / "tests/clients/faults"))

from processes import PATIENCE, Node, free_port, wait_until  # noqa: E402

LEASE_SECONDS = 6


def command_of(language, directory):
    if language == "go":
        # Debian's packages of Go libraries are sources below /usr/share/gocode.
        environment = {**os.environ, "GO111MODULE": "off", "GOPATH": "/usr/share/gocode"}
        subprocess.run(["go", "build", "-o", directory / "worker", WORKERS / "worker.go"], env=environment, check=True)
        return [directory / "worker"]
    return {"ruby": ["ruby", WORKERS / "worker.rb"], "php": ["php", WORKERS / "worker.php"]}[language]


class Deployment(contextlib.ExitStack):
    """Three nodes, and workers that connect to the first. Jobs are added at the last, which stays up."""

    def start(self, language):
        self.directory = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.command = command_of(language, self.directory)
        ports = [free_port() for _ in range(3)]
        self.nodes = []
        for port in ports:
            self.nodes.append(Node(self.directory, port, ports, tls=False, is_hidden=False))
            self.callback(self.nodes[-1].kill)
        wait_until(lambda: all(node.sees(2) for node in self.nodes), "the nodes have met")
        for node in self.nodes:
            node.ask("ACL", "SETUSER", "mailer", "on", ">right", "~mail", "+@consume", "+@connection")
        self.ask = self.nodes[-1].ask
        self.worker = self.start_worker("right")

    def start_worker(self, password):
        settings = {
            "DISQUE_NODES": ",".join(f"127.0.0.1:{node.port}" for node in self.nodes),
            "DISQUE_LEASE": str(LEASE_SECONDS),
            "DISQUE_USER": "mailer",
            "DISQUE_PASSWORD": password,
        }
        with (self.directory / "output").open("a") as output:
            worker = subprocess.Popen([*self.command, "mail"], env=os.environ | settings, stdout=output, stderr=output)
        self.callback(worker.wait)
        self.callback(worker.kill)
        return worker

    def output(self):
        return (self.directory / "output").read_text()

    def add(self, **mail):
        return self.ask("ADDJOB", "mail", json.dumps(mail), 0, "MAXDELIVERIES", 2, "KEEP", "1h")

    def outcome(self, job):
        return self.ask("WAITJOB", "TIMEOUT", PATIENCE * 900, job)[0][2]

    def dead_letters(self):
        """The last error of each dead letter."""
        jobs = self.ask("JSCAN", "BUSYLOOP", "QUEUE", "mail.dead", "REPLY", "all")[1]
        return [job[job.index(b"last-error") + 1].decode() for job in jobs]


def a_failing_job_is_retried_and_dead_lettered_with_its_error(deployment):
    jobs = [deployment.add(to="bob@down.example"), deployment.add(), deployment.add(to="alice")]
    assert [deployment.outcome(job) for job in jobs] == [b"dead", b"dead", b"acknowledged"]
    assert deployment.output().count("sending to bob") == 2
    assert deployment.output().count("no recipient") == 1
    for error in ("the mail server is down", "no recipient"):
        wait_until(lambda error=error: error in "".join(deployment.dead_letters()), f"a dead letter has '{error}'")


def a_wrong_password_ends_the_worker(deployment):
    assert deployment.start_worker("wrong").wait(PATIENCE) != 0
    assert "WRONGPASS" in deployment.output()


def a_long_job_keeps_its_lease_through_the_death_of_its_node(deployment):
    first, second, _ = deployment.nodes
    job = deployment.add(to="carol", seconds=2 * LEASE_SECONDS)
    wait_until(lambda: first.renewals() >= 2, "the lease is renewed")
    first.kill()
    wait_until(second.renewals, "the lease is renewed at the next node")
    assert deployment.outcome(job) == b"acknowledged"
    assert deployment.outcome(deployment.add(to="dave")) == b"acknowledged"
    assert deployment.output().count("sending to carol") == 1


def an_idle_worker_moves_on_when_its_node_dies(deployment):
    first, second, _ = deployment.nodes
    first.start()
    wait_until(lambda: all(node.sees(2) for node in deployment.nodes), "the first node is back")
    second.kill()
    assert deployment.outcome(deployment.add(to="erin")) == b"acknowledged"


def the_worker_moves_on_when_its_node_is_leaving(deployment):
    deployment.ask("CLUSTER", "LEAVING", "yes")
    wait_until(lambda: ": LEAVING" in deployment.output(), "the worker has left the node")
    deployment.ask("CLUSTER", "LEAVING", "no")
    assert deployment.outcome(deployment.add(to="ellen")) == b"acknowledged"


def sigterm_finishes_the_running_job_and_starts_no_other(deployment):
    job = deployment.add(to="frank", seconds=3)
    wait_until(lambda: "sending to frank" in deployment.output(), "the job runs")
    deployment.worker.terminate()
    deployment.add(to="grace")
    assert deployment.worker.wait(PATIENCE) == 0
    assert deployment.outcome(job) == b"acknowledged"
    assert "sent to frank" in deployment.output()
    assert "grace" not in deployment.output()


# Each step continues with the cluster and the worker that the previous one leaves.
STEPS = [
    a_failing_job_is_retried_and_dead_lettered_with_its_error,
    a_wrong_password_ends_the_worker,
    a_long_job_keeps_its_lease_through_the_death_of_its_node,
    an_idle_worker_moves_on_when_its_node_dies,
    the_worker_moves_on_when_its_node_is_leaving,
    sigterm_finishes_the_running_job_and_starts_no_other,
]


def check(language):
    with Deployment() as deployment:
        deployment.start(language)
        for step in STEPS:
            claim = f"{language}: {step.__name__.replace('_', ' ')}"
            try:
                step(deployment)
            except (AssertionError, OSError, subprocess.TimeoutExpired):
                print(f"not ok {claim}\n{traceback.format_exc()}{deployment.output()}", flush=True)
                return False
            print(f"ok {claim}\n", end="", flush=True)
    return True


with concurrent.futures.ThreadPoolExecutor() as pool:
    results = list(pool.map(check, sys.argv[1:] or ["ruby", "php", "go"]))
sys.exit(not all(results))
