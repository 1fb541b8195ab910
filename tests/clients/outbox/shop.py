"""Runs fastapi_app.py, express_app.mjs or the shop of Go or Java as a web server and workers, and watches them."""

import contextlib
import http.client
import json
import pathlib
import re
import signal
import subprocess
import sys

import postgres
import sqlalchemy
from disque import Disque
from installations import ENVIRONMENT, GO_PROGRAMS, JAVA, NODE_PACKAGE
from processes import PATIENCE, kill_programs, wait_until
from servers import free_port

#: The database driver of each kind of application.
DRIVERS = {
    "threads": "postgresql+psycopg",
    "asyncio": "postgresql+asyncpg",
    "node": "postgresql",
    "go": "postgresql",
    "go-pq": "postgresql",
    "java": "postgresql",
    "asyncio-psycopg2": "postgresql+psycopg2",
    "threads-sqlite": "sqlite",
    "asyncio-sqlite": "sqlite+aiosqlite",
}


def call(name, queue="ship", **options):
    return {"name": str(name), "queue": queue, "options": options}


@contextlib.contextmanager
def frozen(nodes):
    try:
        for node in nodes:
            node.process.send_signal(signal.SIGSTOP)
        yield
    finally:
        for node in nodes:
            node.process.send_signal(signal.SIGCONT)


class Shop:
    def __init__(self, kind, url, nodes, folder, cleanup, **environment):
        """`environment` is for all its processes."""
        self.environment = environment
        self.kind, self.url, self.nodes, self.folder, self.port = kind, url, nodes, folder, free_port()
        #: The program of Go or Java. They lack some options, and their workers serve no metrics.
        self.compiled = {"go": [GO_PROGRAMS / "outbox"], "java": [*JAVA, "Shop"]}.get(kind.partition("-")[0])
        self.engine = sqlalchemy.create_engine(url.replace("postgresql:", "postgresql+psycopg:"), pool_pre_ping=True)
        self.disque = cleanup.enter_context(Disque(nodes[0].address))
        cleanup.callback(self.engine.dispose)
        cleanup.callback(kill_programs, "SHOP", folder)
        self.start_web()

    def start_web(self):
        uvicorn = [sys.executable, "-m", "uvicorn", "fastapi_app:app", "--no-access-log", "--port"]
        command = ["node", "express_app.mjs", "serve"] if self.kind == "node" else uvicorn
        command = [*self.compiled, "serve"] if self.compiled else command
        self.web = self._start("web", [*command, str(self.port)])
        wait_until(self._has_migrated, "the web server is up")

    def start_workers(self, processes, *arguments, **environment):
        node = ["node", f"{NODE_PACKAGE}/src/processes/cli.js", "express_app.mjs"]
        python = [pathlib.Path(sys.executable).with_name("disque-worker"), "fastapi_app:worker"]
        program = self.compiled or (node if self.kind == "node" else python)
        command = [*program, "--processes", str(processes), *arguments]
        count = len(self.lines("started")) + processes
        supervisor = self._start("worker", command, **environment)
        wait_until(lambda: len(self.lines("started")) >= count, "the workers have started")
        return supervisor

    def post(self, path, **body):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE)) as connection:
            connection.request("POST", path, json.dumps(body), {"Content-Type": "application/json"})
            assert connection.getresponse().status == 200, "\n".join(self.lines("web.log")[-30:])

    def order(self, *calls, end="commit", hold=0):
        self.post("/orders", calls=calls, end=end, hold=hold)

    def flush(self):
        self.post("/flush")

    def sql(self, text, **parameters):
        with self.engine.begin() as connection:
            result = connection.execute(sqlalchemy.text(text), parameters)
            return result.all() if result.returns_rows else None

    def rows(self):
        return self.sql("SELECT * FROM disque_outbox WHERE id > 0 ORDER BY id")

    def insert(self, queue, job):
        self.sql("INSERT INTO disque_outbox (queue, job, created) VALUES (:q, :j, CURRENT_TIMESTAMP)", q=queue, j=job)

    def is_locked(self):
        return bool(self.sql("SELECT 1 FROM disque_outbox WHERE id = -1"))

    def expire_lock(self):
        self.sql("UPDATE disque_outbox SET due = '2000-01-01 00:00:00' WHERE id = -1")

    def jobs(self, queue):
        """Return what SHOW says about each unfinished job, oldest first."""
        shown = {id: node.ask("SHOW", id) for node in self.nodes for id in node.unfinished(queue)}
        jobs = [dict(zip(map(bytes.decode, each[::2]), each[1::2], strict=True)) for each in shown.values() if each]
        return sorted((job for job in jobs if job["state"] in (b"queued", b"active")), key=lambda job: job["ctime"])

    def take(self, queue, count):
        """Fetch and acknowledge all jobs of a queue, which must be so many, and return their names."""
        names = []
        while len(names) < count:
            assert (jobs := self.disque.fetch(queue, count=count, timeout=PATIENCE))
            self.disque.ack(*(job.id for job in jobs))
            names += [job.json()["name"] for job in jobs]
        wait_until(lambda: not self.jobs(queue), "no other job is left")
        return names

    def shipped(self):
        """Wait until all rows are sent and their jobs have run, and return the names in the order of their runs."""
        wait_until(lambda: not self.rows(), "all rows are sent")
        wait_until(lambda: not any(node.unfinished("ship") for node in self.nodes), "all jobs have run")
        return self.lines("shipped")

    def lines(self, name):
        return (self.folder / name).read_text().splitlines() if (self.folder / name).exists() else []

    def metrics(self):
        """Return the outbox's metrics by the rest of their names. The workers need `--health-port 127.0.0.1:0`."""
        port = re.search(r"served on 127.0.0.1:(\d+)", "\n".join(self.lines("worker.log")))[1]
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)) as connection:
            connection.request("GET", "/metrics")
            text = connection.getresponse().read().decode()
        return {name: float(value) for name, value in re.findall(r"^disque_worker_outbox_(\S+) (.+)$", text, re.M)}

    def _has_migrated(self):
        assert self.web.poll() is None, "\n".join(self.lines("web.log"))
        with contextlib.suppress(ConnectionError):
            self.post("/migrate")
            return True

    def _start(self, name, command, **environment):
        environment = self.environment | environment
        url = f"{DRIVERS[self.kind]}:{environment.pop('DATABASE_URL', self.url).partition(':')[2]}"
        url = postgres.jdbc_url(url) if self.kind == "java" else url
        nodes = ",".join(node.address for node in self.nodes)
        own = {"KIND": self.kind, "DATABASE_URL": url, "NODES": nodes, "SHOP": str(self.folder), **environment}
        with (self.folder / f"{name}.log").open("a") as log:
            here = pathlib.Path(__file__).parent
            return subprocess.Popen(command, cwd=here, env=ENVIRONMENT | own, stdout=log, stderr=log)
