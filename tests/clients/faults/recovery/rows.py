"""The long-lived clients. Each row is an application, with all the clients that its package has."""

import abc
import contextlib
import fcntl
import itertools
import os
import pathlib
import pickle
import subprocess
import sys
import threading
from concurrent import futures

import applications
import celery
import deployment
import libraries
import postgres
from installations import ROOT
from kinds import KINDS
from kombu import Connection, Producer
from kombu.exceptions import OperationalError
from processes import PATIENCE, kill_programs, wait_until
from shop import Shop, call
from stage import CallFailed, Stage

#: Seconds for which a caller waits for a result. No cell lasts so long.
RESULT_TIMEOUT = 10 * PATIENCE


class Row(abc.ABC):
    #: What `add` raises in an outage.
    errors = ()

    def __init__(self, name, cluster, installed):
        """The cluster is still healthy. `installed` is a folder that all cells share."""
        self.name, self.cluster, self.installed = name, cluster, installed
        self.folder = cluster.folder
        self._names = (f"job{number}" for number in itertools.count())
        self._programs = []
        self.prepare()

    def prepare(self):  # noqa: B027
        """Do what needs a healthy cluster, or takes long."""

    @abc.abstractmethod
    def start(self):
        """Start the clients, without waiting for a node."""

    @abc.abstractmethod
    def add(self):
        """Make one call of the producer, and return the job's name."""

    @abc.abstractmethod
    def has_run(self, name):
        """Whether the worker has run this job."""

    def attempt(self):
        """Like `add`, but a call may fail."""
        with contextlib.suppress(*self.errors):
            return self.add()

    def check(self):
        """Wait until all clients work."""
        name = self.wait(self.attempt, "the producer adds a job")
        self.wait(lambda: self.has_run(name), "the worker runs it")

    def finish(self):  # noqa: B027
        """Check what can be checked only once."""

    def wait(self, condition, what):
        def holds():
            for program in self._programs:
                assert program.poll() is None, f"{program.args} has exited with status {program.returncode}"
            return condition()

        return wait_until(holds, what)

    def watch(self, program):
        """Fail if this program exits."""
        self._programs.append(program)
        return program

    def run(self, name, command, environment, **streams):
        """Start a program, whose output goes to the file `NAME.log`."""
        self.cluster.callback(kill_programs, "RECOVERY_DIR", self.folder)
        environment = os.environ | environment | {"RECOVERY_DIR": str(self.folder)}
        with (self.folder / f"{name}.log").open("w") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, **streams}
            program = subprocess.Popen(command, cwd=self.folder, env=environment, **streams)
        self.cluster.enter_context(program)
        self.cluster.callback(program.kill)
        return self.watch(program)

    def log(self, name):
        return (self.folder / f"{name}.log").read_text()

    def install_once(self, install):
        """Call `install` with an empty folder, unless another cell of this row has, and return its result."""
        folder = self.installed / self.name
        folder.mkdir(parents=True, exist_ok=True)
        with (self.installed / f"{self.name}.pickle").open("a+b") as result:
            fcntl.flock(result, fcntl.LOCK_EX)
            if not os.fstat(result.fileno()).st_size:
                pickle.dump(install(folder), result)
            result.seek(0)
            return pickle.load(result)


def in_background(function, *arguments):
    """Return a future. Unlike an executor's thread, this one does not keep a failed test from ending."""
    future = futures.Future()

    def main():
        try:
            future.set_result(function(*arguments))
        except Exception as error:
            future.set_exception(error)

    threading.Thread(target=main, daemon=True).start()
    return future


class Package(Row):
    """A kind of the scenarios: a producer, a worker that declares a schedule, and a caller that waits for a result."""

    errors = (CallFailed,)

    def prepare(self):
        kind, cluster = KINDS[self.name], self.cluster
        self.has_schedule, self.has_results = "schedules" in kind.features, "results" in kind.features
        schedules = [{"task": "probe", "name": "tick", "every": 1, "steps": "ok"}] * self.has_schedule
        (self.folder / "caller").mkdir()
        self.stage, self.caller = (cluster.enter_context(Stage(kind, self.folder / each)) for each in ("", "caller"))
        self.stage.declare({}, url=cluster.url, schedules=schedules)
        self.caller.declare({"unserved": {}}, url=cluster.url)
        self.awaited = cluster.second.ask("ADDJOB", "unserved", "{}", 5000, "KEEP", "1h").decode()

    def start(self):
        self.watch(self.stage.worker(waits=False))
        self.stage.call("ping")
        if self.has_results:
            self.caller.call("ping")
            words = "await_result", "unserved", self.awaited, str(RESULT_TIMEOUT)
            self.result = in_background(lambda: self.caller.call(*words, patience=RESULT_TIMEOUT))

    def add(self):
        job = self.stage.enqueue("probe")
        # This asks the other nodes too.
        self.stage.state(job)
        return job.name

    def has_run(self, name):
        return self.stage.events("done", name)

    def check(self):
        super().check()
        if self.has_schedule:
            ticks = len(self.has_run("tick"))
            self.wait(lambda: len(self.has_run("tick")) > ticks, "the schedule ticks")

    def finish(self):
        if self.has_results:
            self.cluster.second.ask("ACKJOB", self.awaited, "RESULT", "7")
            assert self.result.result(PATIENCE) == "7"


class RustClient(Row):
    """The blocking `Client` and `Worker`, in the program of the fault matrix."""

    errors = (CallFailed,)

    def start(self):
        built = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug/examples/faults-worker"
        settings = {"FAULTS_URL": self.cluster.url, "FAULTS_RETRY": "5"}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        self.run("worker", [built], settings | {"FAULTS_ROLE": "work"})
        self.producer = self.run("producer", [built], settings | {"FAULTS_ROLE": "add"}, **pipes)

    def add(self):
        self.producer.stdin.write(f"first {(name := next(self._names))} ok\n".encode())
        if self.producer.stdout.readline() != f"added {name}\n".encode():
            raise CallFailed(self.log("producer"))
        return name

    def has_run(self, name):
        return f"done {name}\n" in self.log("worker")


class Outbox(Row):
    """A web server that writes rows, and a worker that sends them."""

    def prepare(self):
        kind, url = self.name.removeprefix("outbox-"), f"sqlite:///{self.folder}/shop.db"
        if kind == "node":
            url = self.cluster.enter_context(postgres.started("fsync=off")).new_database()
        else:
            kind += "-sqlite"
        self.shop = Shop(kind, url, self.cluster.nodes, self.folder, self.cluster, NODES=",".join(self.cluster.urls))

    def start(self):
        self.watch(self.shop.start_workers(1))

    def add(self):
        self.shop.order(call(name := next(self._names)))
        return name

    def has_run(self, name):
        return name in self.shop.lines("shipped")


class Celery(Row):
    """A worker, beat, the event monitor, a producer, and a caller that waits for a result."""

    errors = (OperationalError,)

    def prepare(self):
        self.app = self.cluster.enter_context(
            celery.Celery(broker=self.cluster.url, backend=self.cluster.url, set_as_current=False)
        )

    def start(self):
        settings = {"PYTHONPATH": str(pathlib.Path(__file__).parent), "RECOVERY_URL": self.cluster.url}
        for words in (["worker", "--concurrency", "1", "--task-events"], ["beat"], ["events", "--dump"]):
            self.run(words[0], [sys.executable, "-u", "-m", "celery", "-A", "celery_tasks", *words], settings)
        self.result = in_background(lambda: self.app.AsyncResult("awaited").get(RESULT_TIMEOUT))

    def add(self):
        self.app.send_task("record", [name := next(self._names)])
        return name

    def has_run(self, name):
        return self.log("worker").count(f"has run {name}\n")

    def check(self):
        super().check()
        # The worker has caught up, so a new tick shows that beat sends.
        ticks, events = self.has_run("tick"), self.log("events").count("task succeeded")
        self.wait(lambda: self.has_run("tick") > ticks, "beat sends a task")
        self.wait(lambda: self.log("events").count("task succeeded") > events, "the monitor shows an event")

    def finish(self):
        self.app.send_task("record", ["last"], task_id="awaited")
        assert self.result.result(PATIENCE) == "last"


class Kombu(Row):
    """Two producers with few retries, one on a connection and one on its first channel."""

    errors = (OperationalError,)

    def start(self):
        self.connections = [self.cluster.enter_context(Connection(self.cluster.url)) for _ in range(2)]
        self.producers = [self.connections[0].Producer()]
        self.connections[0].transport_options["max_retries"] = 1

    def add(self):
        name = next(self._names)
        if len(self.producers) == 1:
            self.producers.append(Producer(self.connections[1].ensure_connection(max_retries=1).channel()))
        failures = []
        for producer in self.producers:
            try:
                producer.publish(name, routing_key=name, retry=True, retry_policy={"max_retries": 1})
            except OperationalError as error:
                failures.append(error)
        if failures:
            raise failures[0]
        return name

    def has_run(self, name):
        figures = self.cluster.second.ask("QSTAT", name, "GLOBAL")
        return bool(figures) and figures[figures.index(b"len") + 1] >= len(self.producers)


class Php(Row):
    """A producer that keeps running, and `queue:work` or `messenger:consume`."""

    errors = (applications.PhpError,)

    def prepare(self):
        path = self.install_once(lambda folder: applications.install(self.name, folder))
        self.app = getattr(applications, self.name.title())(path, self.folder, self.cluster)
        self.app.use(self.cluster.url)

    def start(self):
        self.watch(self.app.work())

    def add(self):
        self.app.dispatch([name := next(self._names)])
        return name

    def has_run(self, name):
        return self.app.runs(name)


class Example(Row):
    """A producer and a worker of examples/workers."""

    def prepare(self):
        commands = self.install_once(lambda folder: libraries.commands_of(self.name, folder))
        self.app = deployment.Application(self.cluster, commands)

    def start(self):
        self.app.start(self.cluster.first)

    def add(self):
        return self.app.add()

    def has_run(self, name):
        return name in dict(self.app.started())


ROWS = {
    **dict.fromkeys(KINDS, Package),
    "rust-client": RustClient,
    **dict.fromkeys(["outbox-threads", "outbox-asyncio", "outbox-node"], Outbox),
    "celery": Celery,
    "kombu": Kombu,
    **dict.fromkeys(["laravel", "symfony"], Php),
    # redis-client needs Debian unstable, and the two protocols of redis-py find their node in the same way.
    **{name: Example for name in libraries.VARIANTS if name not in ("redis-client", "redis-py-resp2")},
}
