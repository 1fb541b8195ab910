"""A cluster that requires a password, and an application that consists of one producer and one worker."""

import collections
import contextlib
import os
import re
from pathlib import Path

from incidents.node import REQUEST_ERRORS, DisqueNode, fields
from incidents.processes import Process
from processes import CA, CERTIFICATES, wait_until

PROGRAMS = Path(os.environ["DISQUE_SERVER"]).parent
# The network is private, so these ports are free.
PORT, HTTP_PORT, TLS_PORT_OFFSET = 7711, 8711, 100
LEASE_SECONDS = 6
USERS = """\
user default on >operator ~* +@all
user mailer on >right ~emails +@produce +@consume +@connection
user sentinel on >right +@connection
user haproxy on >check +hello
"""
FAULTS = ["stop", "kill", "freeze", "drain", "cut"]


def ask(node, *words):
    with node.connect() as client:
        client.call("AUTH", "operator")
        return client.call(*words)


def reaches(node, count):
    try:
        return [row[3] for row in ask(node, "HELLO")[2:]] == [b"1"] * count
    except REQUEST_ERRORS:
        return False


def unfinished_jobs(node):
    return ask(node, "JSCAN", "BUSYLOOP", "QUEUE", "emails", "STATE", "queued", "STATE", "active")[1]


def connections(node, command):
    """The IDs of the application's connections that have last sent this command."""
    clients = [dict(re.findall(r"(\S+?)=(\S*)", line)) for line in ask(node, "CLIENT", "LIST").decode().splitlines()]
    return [client["id"] for client in clients if (client["user"], client["cmd"]) == ("mailer", command)]


class Cluster(contextlib.ExitStack):
    def __init__(self, network, folder):
        super().__init__()
        self.network, self.folder, self.nodes = network, folder, []

    def launch(self, process):
        self.callback(process.kill)
        process.start()
        return process

    def start(self, programs=(PROGRAMS,) * 3, tls=False, has_seeds=True):
        """Starts one node for each folder of programs, and returns the master. Nodes without seeds get CLUSTER MEET."""
        self.tls = tls
        # The test certificate is valid only for this machine.
        places = [("127.0.0.1", n) if tls else (self.network.addresses[n], 0) for n in range(len(programs))]
        seeds = [f"{host}:{PORT + offset}" for host, offset in places]
        for number, (host, offset) in enumerate(places):
            options = ["--bind", host, "--http-bind", host, "--aclfile", "users", "--cluster-auth", "off"]
            options += ["--cluster-seeds", *seeds] if has_seeds and len(seeds) > 1 else []
            if tls:
                options += ["--tls-port", PORT + offset + TLS_PORT_OFFSET, "--cluster-announce-hostname", "localhost"]
                options += ["--tls-cert-file", CERTIFICATES / "server.crt", "--tls-auth-clients", "no"]
                options += ["--tls-key-file", CERTIFICATES / "server.key"]
            folder, launcher = self.folder / f"node{number}", [] if tls else self.network.launcher(number)
            node = DisqueNode(programs[number], PORT + offset, HTTP_PORT + offset, folder, options, launcher)
            node.host = host
            (folder / "users").write_text(USERS)
            self.launch(node.process)
            self.nodes.append(node)
        if not has_seeds:
            wait_until(lambda: all(reaches(node, 1) for node in self.nodes), "the nodes run")
            for node in self.nodes[1:]:
                ask(self.nodes[0], "CLUSTER", "MEET", node.host, node.port)
        self.wait_until_whole()
        self.ids = {node: ask(node, "CLUSTER", "MYID").decode() for node in self.nodes}
        master = fields(ask(self.nodes[0], "SENTINEL", "MASTER", "disque"))["runid"].decode()
        return next(node for node in self.nodes if self.ids[node] == master)

    def wait_until_whole(self):
        wait_until(lambda: all(reaches(node, len(self.nodes)) for node in self.nodes), "the nodes reach each other")

    def creator_of(self, job):
        return next(node for node in self.nodes if self.ids[node].startswith(job[2:10]))

    def others(self, node):
        return [other for other in self.nodes if other is not node]

    def hit(self, node, fault):
        if fault == "drain":
            ask(node, "CLUSTER", "LEAVING", "yes")
        elif fault == "remove":
            for other in self.others(node):
                ask(other, "CLUSTER", "FORGET", self.ids[node])
        elif fault == "cut":
            self.network.cut(self.nodes.index(node), [self.nodes.index(other) for other in self.others(node)])
        else:
            getattr(node.process, fault)()

    def repair(self, node, fault):
        if fault == "drain":
            ask(node, "CLUSTER", "LEAVING", "no")
        else:
            {"cut": self.network.heal, "freeze": node.process.thaw}.get(fault, node.process.start)()
        self.wait_until_whole()


class Application:
    def __init__(self, cluster, commands):
        self.cluster, self.commands, self.submitted = cluster, commands, 0

    def start(self, first, password="right"):
        """The programs ask the node `first` before the others."""
        cluster, nodes = self.cluster, [first, *self.cluster.others(first)]
        addresses = [f"localhost:{node.port + TLS_PORT_OFFSET}" if cluster.tls else node.address for node in nodes]
        settings = {"DISQUE_NODES": ",".join(addresses), "DISQUE_LEASE": str(LEASE_SECONDS)}
        settings |= {"DISQUE_USER": "mailer", "DISQUE_PASSWORD": password} | ({"DISQUE_CA": CA} if cluster.tls else {})
        os.mkfifo(cluster.folder / "input")
        self.input = cluster.enter_context((cluster.folder / "input").open("r+b", buffering=0))
        producer = ["sh", "-c", 'exec "$@" <input', "sh", *self.commands["producer"]]
        self.producer = cluster.launch(Process(producer, cluster.folder / "producer.log", settings))
        self.worker = cluster.launch(Process(self.commands["worker"], cluster.folder / "worker.log", settings))

    def added(self):
        """The ID and the recipient of each confirmed job."""
        assert self.producer.exit_code() is None, "the producer has exited"
        return re.findall(r"^added (D-\S+) for (\S+)\n", self.producer.log.read_text(), re.M)

    def started(self):
        """The same for each run of a job."""
        assert not self.worker.exit_code(), "the worker has failed"
        return re.findall(r"^sending (D-\S+) to (\S+)\n", self.worker.log.read_text(), re.M)

    def submit(self, count, to=None):
        for _ in range(count):
            self.submitted += 1
            self.input.write(f"{to or f'user{self.submitted}'}\n".encode())

    def add(self, to=None):
        """Returns the ID of one more job, once the producer has confirmed all."""
        self.submit(1, to)
        wait_until(lambda: len(self.added()) == self.submitted, "the producer has added all jobs")
        return self.added()[-1][0]

    def run_job(self):
        job = self.add()
        wait_until(lambda: job in dict(self.started()), "the worker runs a new job")
        return job

    def finish(self):
        """Waits until all jobs have run, and returns the recipients for whom there was more than one job."""
        self.run_job()
        wait_until(lambda: set(self.added()) <= set(self.started()), "every confirmed job has run")
        wait_until(lambda: not any(map(unfinished_jobs, self.cluster.nodes)), "all jobs have ended")
        jobs = collections.Counter(to for _, to in set(self.started()))
        return [to for to, count in jobs.items() if count > 1]
