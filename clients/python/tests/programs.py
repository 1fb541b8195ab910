"""Runs the worker command with an application whose tasks misbehave on request."""

import os
import pathlib
import signal
import threading

import disque
from servers import PATIENCE, eventually
from workers import WorkerTest

APPLICATION = """
import asyncio, contextlib, ctypes, os, re, socket, subprocess, time, disque, disque.asyncio
worker = PACKAGE.Worker(ADDRESS)
IS_ASYNC = PACKAGE is disque.asyncio

def note(*words):
    os.write(1, (" ".join(map(str, words)) + "\\n").encode())

def task(function=None, **options):
    "Make a generator a task, which sleeps for the seconds that it yields: on the event loop, if there is one."
    if not function:
        return lambda function: task(function, **options)

    def blocking(name: str = ""):
        for seconds in function(name):
            time.sleep(seconds)
        return os.getpid()

    async def coroutine(name: str = ""):
        for seconds in function(name):
            await asyncio.sleep(seconds)
        return os.getpid()

    return worker.task(queue=function.__name__, **options)(coroutine if IS_ASYNC else blocking)

def until(name):
    while not os.path.exists(name):
        yield 0.01

@task
def pid(name):
    yield 0

@task
def report(name):
    note("started", name, os.getpid())
    yield from until(name)

@task
def crash(name):
    os.kill(os.getpid(), 9)
    yield

@worker.task(time_limit=0.1)
def hang(name: str = ""):
    time.sleep(600)

@worker.around
@contextlib.contextmanager
def report_errors(job):
    try:
        yield
    except Exception as error:
        note("hook", job.queue, type(error).__name__)
        raise

note("directory", os.getcwd())
"""


class CommandTest(WorkerTest):
    def command(self, *options, code="", method="fork"):
        code = APPLICATION.replace("PACKAGE", self.package.__name__) + code
        self.process = self.program(code, "-m", "disque", "app", "--start-method", method, *options)
        self.lines = []
        reader = threading.Thread(target=self.read, args=(self.process.stdout, self.lines), daemon=True)
        reader.start()
        self.addCleanup(reader.join, PATIENCE)
        self.addCleanup(self.end, self.process)
        self.directory = pathlib.Path(self.line("directory").split()[1])

    def read(self, output, lines):
        for line in output:
            lines.append(line.strip())

    def end(self, process):
        eventually(lambda: process.terminate() or process.poll() is not None, "the worker exits")

    def matching(self, text):
        return [line for line in self.lines if text in line]

    def line(self, text):
        """Wait for a line of the output with this text."""
        try:
            eventually(lambda: self.matching(text), text)
        except AssertionError:
            self.fail("\n".join([f"no line has {text!r}:", *self.lines]))
        return self.matching(text)[0]

    def enqueue(self, queue, name="", max_attempts=1, **options):
        task = disque.Worker(self.node.address).task(queue=queue)(lambda name: None)
        return task.using(max_attempts=max_attempts, **options).enqueue(name)

    def start_job(self, queue, name, **options):
        """Return its handle and the PID that it has printed."""
        handle = self.enqueue(queue, name, **options)
        return handle, int(self.line(f"started {name} ").split()[-1])

    def release(self, name):
        (self.directory / name).touch()

    def assert_ran_once(self, handle, name):
        handle.result(PATIENCE)
        self.assertEqual(len(self.matching(f"started {name} ")), 1, self.lines)


def is_alive(pid):
    """A process with a pending SIGKILL runs no more code, although it may take a moment to end."""
    try:
        status = dict(line.split(":", 1) for line in pathlib.Path(f"/proc/{pid}/status").read_text().splitlines())
    except OSError:
        return False
    return "zombie" not in status["State"] and not int(status["ShdPnd"], 16) & 1 << signal.SIGKILL - 1


def can_be_process_1():
    return os.system("unshare --pid --fork --mount-proc true 2>/dev/null") == 0
