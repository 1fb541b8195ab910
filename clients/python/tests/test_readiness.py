"""The readiness of a worker whose slots are taken. The tests set the clock of the health checks."""

import re
import time

import disque.asyncio
from programs import CommandTest
from servers import eventually
from test_lifecycle import get

CODE = """
import pathlib, types, typing
from disque._supervision import _health
clock = pathlib.Path("clock")
_health.time = types.SimpleNamespace(monotonic=lambda: float(clock.read_text()) if clock.exists() else time.monotonic())
_health.STALLED_AFTER += 3600  # The supervisor's loop keeps the real clock.
setattr(worker, "tasks" if IS_ASYNC else "threads", 2)

def wait(name):
    note("started", name, os.getpid())
    yield from until(name)

@task(time_limit=3600)
def limited(name):
    yield from wait(name)

@task(concurrency=1)
def single(name):
    yield from wait(name)

@task
def diligent(name):
    disque.current_job().progress("busy")
    yield from wait(name)
    disque.current_job().progress("busy")
    yield from until("never")

class Item(typing.TypedDict):
    name: str

@worker.task(chunk=2, chunk_wait=3600)
def index(items: list[Item]):
    note("started", items[0]["name"], os.getpid())
    time.sleep(600)
"""
READY = 200, "ok\n"


class Threads(CommandTest):
    def start(self, *options, **queues):
        """Start a job with each of these names, and return the time by which all were running."""
        self.command("--health-port", "127.0.0.1:0", "--grace", "0", *options, code=CODE)
        for name, queue in queues.items():
            self.start_job(queue, name)
        eventually(lambda: get(self, "/health/ready") == READY, "the supervisor knows that a node answers")
        return time.monotonic()

    def readiness_at(self, moment):
        (self.directory / "clock").write_text(repr(moment))
        return get(self, "/health/ready")

    def assert_is_stuck(self, moment, *tasks):
        status, text = self.readiness_at(moment)
        lines = ["no work for N s: jobs without a time limit take all slots"]
        lines += [f"{task} running, the oldest for N s" for task in tasks]
        self.assertEqual((status, re.sub(r"\b[3-9]\d\d s", "N s", text).splitlines()), (503, lines))

    def await_ready(self, moment):
        eventually(lambda: self.readiness_at(moment) == READY, "it is ready")

    def test_a_worker_full_of_hanging_tasks_says_so_until_a_slot_is_free(self):
        before = time.monotonic()
        full = self.start(a="report", b="single")
        self.assertEqual(self.readiness_at(before + 300), READY)
        self.assert_is_stuck(full + 300, "report: 1", "single: 1")
        self.assertEqual(get(self, "/health/live"), READY)
        self.assertIn("\ndisque_worker_ready 0\n", get(self, "/metrics")[1])
        self.release("b")
        self.await_ready(full + 300)
        # It stays ready beside the other job, because it asks for more.
        self.await_ready(time.monotonic() + 300)

    def test_progress_is_work_even_with_the_same_text(self):
        full = self.start(a="diligent", b="diligent")
        self.assert_is_stuck(full + 300, "diligent: 2")
        self.release("a")
        self.await_ready(full + 300)
        self.assert_is_stuck(time.monotonic() + 300, "diligent: 2")

    def test_a_job_within_its_time_limit_is_work(self):
        self.assertEqual(self.readiness_at(self.start(a="report", b="limited") + 3000), READY)

    def test_a_free_slot_that_no_task_may_use_does_not_count(self):
        self.assert_is_stuck(self.start("--only", "single", a="single") + 300, "single: 1")

    def test_a_chunk_that_hangs_is_named(self):
        self.start(a="report")
        self.enqueue("index", "b")
        self.enqueue("index", "b")
        self.line("started b ")
        self.assert_is_stuck(time.monotonic() + 300, "report: 1", "index: 2")

    def test_one_process_that_works_keeps_the_worker_ready(self):
        self.await_ready(self.start("--processes", "2", "--only", "single", a="single") + 300)
        self.start_job("single", "b")
        self.assert_is_stuck(time.monotonic() + 300, "single: 2")


class Asyncio(Threads):
    package = disque.asyncio
