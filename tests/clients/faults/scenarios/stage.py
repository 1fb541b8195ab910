"""What a scenario works with: servers, the programs of one kind of worker, and the events that they report."""

import contextlib
import itertools
import json
import os
import pathlib
import select
import subprocess
import time
from typing import NamedTuple

import pytest
from kinds import KINDS, PROGRAMS
from processes import PATIENCE, kill_programs, process_ids, start_cluster, wait_until


def scenario(*needs, short=False, plain=False):
    """Run a test for each kind of worker that has these features. `.ci/run` runs the short ones.

    With `plain`, the worker on a bare Redis library runs it too.
    """
    workers, marks = [], [pytest.mark.short] if short else []
    for name, kind in KINDS.items():
        if not (lacking := set(needs) - kind.features):
            workers.append(pytest.param(name, marks=marks))
        elif reason := kind.reasons.get(min(lacking)):
            workers.append(pytest.param(name, marks=[*marks, pytest.mark.xfail(run=False, reason=reason)]))
    if plain:
        workers.append(pytest.param("plain", marks=marks))
    return pytest.mark.parametrize("worker", workers)


class Event(NamedTuple):
    word: str
    name: str
    pid: int
    detail: str


class Job(NamedTuple):
    task: str
    name: str
    id: str


class CallFailed(Exception):
    """A call of the producer has raised an error."""


def fields(reply):
    """Turn a reply of names and values into a dictionary."""
    return {name.decode(): value for name, value in zip(reply[::2], reply[1::2], strict=True)}


def process_status(pid):
    """Return the name, the state and the parent of a process. One that does not exist has the state X."""
    try:
        name, _, rest = pathlib.Path(f"/proc/{pid}/stat").read_text().partition("(")[2].rpartition(")")
    except OSError:
        return "", "X", 0
    state, parent = rest.split()[:2]
    return name, state, int(parent)


def is_running(pid):
    return process_status(pid)[1] not in "ZX"


def children(parent):
    """Return the name and the state of each child of a process, by its ID."""
    statuses = {pid: process_status(pid) for pid in process_ids()}
    return {pid: status[:2] for pid, status in statuses.items() if status[2] == parent}


def as_process_one():
    """Return the words that start a command as process 1 of a new PID namespace."""
    words = ["unshare", *(["--map-root-user"] if os.getuid() else []), "--pid", "--mount-proc", "--kill-child"]
    if subprocess.run([*words, "true"], stderr=subprocess.DEVNULL, check=False).returncode:
        pytest.skip("this user cannot create a PID namespace")
    return words


class Stage(contextlib.ExitStack):
    def __init__(self, kind, directory):
        super().__init__()
        self.kind, self.directory = kind, directory
        self._numbers = itertools.count(1)
        self._events = directory / "events.log"
        self._events.touch()
        self.callback(kill_programs, "SCENARIO_DIR", directory)

    def start(self, tasks, *, nodes=1, server=None, **application):
        """Start the servers, and declare the application."""
        self.nodes = start_cluster(self, nodes, **server or {})
        self.declare(tasks, **{"url": self.nodes[0].url, **application})

    def declare(self, tasks, **application):
        """The task `probe` is always there."""
        self.application = {"slots": 4, "tasks": {"probe": {}, **tasks}, **application}
        self._producer = None

    def worker(self, *flags, wrapper=(), command=None, waits=True, **changes):
        """Start a worker, of the application with these changes, and wait for its start hook."""
        ready = len(self.events("ready"))
        worker = self._program("worker", [*wrapper, *(command or self.kind.worker), *map(str, flags)], changes)

        def is_ready():
            assert worker.poll() is None, f"the worker has exited with status {worker.returncode}"
            return len(self.events("ready")) > ready

        if waits:
            wait_until(is_ready, "the worker starts")
        return worker

    def stop(self, worker):
        worker.terminate()
        self.check_clean_exit(worker)

    def check_clean_exit(self, worker):
        assert worker.wait(PATIENCE) == 0, f"the worker has exited with status {worker.returncode}"

    def new_producer(self, **changes):
        """Make further calls in a new producer, of the application with these changes."""
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        self._producer = self._program("producer", self.kind.producer, changes, **pipes)

    def call(self, *words, patience=PATIENCE):
        if not self._producer:
            self.new_producer()
        self._producer.stdin.write(f"{' '.join(words)}\n".encode())
        assert select.select([self._producer.stdout], [], [], patience)[0], f"the producer hangs in {words}"
        verdict, _, value = self._producer.stdout.readline().decode().strip().partition(" ")
        assert verdict, "the producer has exited"
        if verdict != "ok":
            raise CallFailed(value)
        return value

    def enqueue(self, task, *steps, name=None, command="enqueue"):
        name = name or f"{task}{next(self._numbers)}"
        return Job(task, name, self.call(command, task, name, ",".join(steps) or "ok"))

    def begin(self, task, *steps):
        """Enqueue a job, and wait until it has started."""
        job = self.enqueue(task, *steps)
        self.wait("started", job)
        return job

    def probe(self):
        """Run a job that does nothing, and return the ID of the process that ran it."""
        return self.wait("done", self.enqueue("probe")).pid

    def release(self, job):
        """End the job's step `hold`."""
        (self.directory / job.name).touch()

    def state(self, job):
        return self.call("status", job.task, job.id)

    def events(self, word=None, job=None):
        lines = (line.split(" ", 3) for line in self._events.read_text().split("\n")[:-1])
        events = (Event(word, name, int(pid), detail) for word, name, pid, detail in lines)
        name = getattr(job, "name", job)
        return [event for event in events if word in (None, event.word) and name in (None, event.name)]

    def wait(self, word, job, count=1):
        """Wait until this event has happened `count` times, and return the last of those."""
        what = f"{getattr(job, 'name', job)} has reported '{word}' {count} times"
        return wait_until(lambda: self.events(word, job)[count - 1 : count], what)[0]

    def check_end(self, job, expected, starts=None):
        """Wait until the job has ended. Check how it did, and how often it has started."""
        while_unfinished = ("waiting", "delayed", "running", "retrying")
        state = wait_until(lambda: (now := self.state(job)) not in while_unfinished and now, f"{job.name} ends")
        assert state == expected, f"{job.name} has ended as {state}"
        started = len(self.events("started", job))
        assert starts in (None, started), f"{job.name} has started {started} times instead of {starts}"

    def finish_once(self, *jobs):
        """Release these jobs, and check that each succeeds in its first and only run."""
        for job in jobs:
            self.release(job)
        for job in jobs:
            self.check_end(job, "succeeded", starts=1)

    def observe(self, seconds, check):
        """Repeat a check for at least so long. A slow machine makes the observation weaker, but cannot fail it."""
        until = time.monotonic() + seconds
        while True:
            check()
            if time.monotonic() > until:
                return
            time.sleep(0.1)

    def _program(self, role, command, changes, **pipes):
        application = json.dumps(self.application | changes)
        own = {"SCENARIO_DIR": str(self.directory), "SCENARIO_APP": application, "PYTHONDONTWRITEBYTECODE": "1"}
        log = self.directory / f"{role}{next(self._numbers)}.log"
        with log.open("w") as file:
            streams = {"stdin": subprocess.DEVNULL, "stdout": file, "stderr": file, **pipes}
            environment = os.environ | self.kind.environment | own
            process = subprocess.Popen(command, cwd=PROGRAMS, env=environment, start_new_session=True, **streams)
        process.log = log
        self.enter_context(process)
        self.callback(process.kill)
        return process
