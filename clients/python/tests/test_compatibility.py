"""Behaviour that programs written against earlier releases rely on, and `None` as an option."""

import asyncio
import copy
import logging
import pathlib
import pickle
import queue
import signal
import subprocess
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor

import disque
from disque import asyncio as aio
from disque._worker._slots import Slots
from servers import PATIENCE, eventually
from support import ServerTest, statistic


class Named(disque.Disque):
    def __init__(self, nodes, name):
        super().__init__(nodes, reply_timeout=7)
        self.name = name


class OneServer(ServerTest):
    def setUp(self):
        self.node = self.server()
        self.disque = self.client(self.node)
        self.started, self.release = queue.SimpleQueue(), threading.Event()
        logger, handler = logging.getLogger("disque.worker"), logging.NullHandler()
        logger.addHandler(handler)
        self.addCleanup(logger.removeHandler, handler)

    def start(self, worker):
        """Return a function that stops the worker and waits for it."""
        is_async = isinstance(worker, aio.Worker)
        thread = threading.Thread(target=(lambda: asyncio.run(worker.run())) if is_async else worker.run)
        thread.start()

        def stop():
            self.release.set()
            worker.stop()
            thread.join()

        self.addCleanup(stop)
        return stop

    def hold(self, job):
        self.started.put(job)
        self.release.wait()
        return "late"


class Copies(OneServer):
    def test_a_copy_of_a_client_has_its_settings_and_its_own_connections(self):
        for duplicate in (lambda client: pickle.loads(pickle.dumps(client)), copy.deepcopy):
            with Named(self.node.address, "mine") as original:
                unused = self.enter(duplicate(original))
                original.add("q", "x")
                used = self.enter(duplicate(original))
            for client in (unused, used):
                self.assertEqual((client.name, client._core.pool.reply_timeout), ("mine", 7))
                self.assertEqual(client.show(client.add("q", "y"))["body"], "y")

    def test_an_asyncio_client_can_be_pickled(self):
        async def main():
            async with pickle.loads(pickle.dumps(aio.Disque(self.node.address))) as client:
                await client.add("q", "x")

        asyncio.run(main())
        self.assertEqual(self.disque.length("q"), 1)


class Workers(OneServer):
    def test_a_handler_that_renames_its_thread_keeps_its_slot(self):
        worker = disque.Worker(self.node.address)
        worker.on("q")(print)

        def invoke(job):
            threading.current_thread().name = job.id
            return disque.worker.Outcome(self.hold(job))

        slots = Slots(self.disque, worker, invoke, threading.Event())
        self.addCleanup(slots.close)
        self.addCleanup(self.release.set)
        self.disque.add_many("q", ["x"] * 4)
        slots.maintain(2)
        for _ in range(2):
            self.started.get(timeout=PATIENCE)
        threads = set(threading.enumerate())
        slots.maintain(2)
        self.assertEqual(set(threading.enumerate()) - threads, set())

    def late_success(self, worker, **options):
        """Deliver the job to another client before its handler returns."""
        is_async = isinstance(worker, aio.Worker)
        worker.on("q")((lambda job: asyncio.to_thread(self.hold, job)) if is_async else self.hold)
        id = self.disque.add("q", "x", keep=60, **options)
        stop = self.start(worker)
        self.started.get(timeout=PATIENCE)
        self.disque.nack(id, delay=0)
        self.assertEqual(len(self.disque.fetch("q", timeout=PATIENCE)), 1)
        stop()
        [end] = self.disque.wait(id, timeout=0)
        return end.state, end.result

    def test_a_late_success_ends_an_ungrouped_job(self):
        self.assertEqual(self.late_success(disque.Worker(self.node.address, threads=1)), ("done", b"late"))

    def test_a_late_success_ends_an_ungrouped_job_with_asyncio(self):
        self.assertEqual(self.late_success(aio.Worker(self.node.address, tasks=1)), ("done", b"late"))

    def test_a_late_success_of_a_grouped_job_is_fenced(self):
        self.assertEqual(self.late_success(disque.Worker(self.node.address, threads=1), group="g"), ("open", None))

    def test_zero_processes_and_threads_mean_the_defaults(self):
        directory = self.enter(tempfile.TemporaryDirectory())
        tasks = f"import disque\nworker = disque.Worker({self.node.address!r})\nworker.on('q')(lambda job: 'done')\n"
        pathlib.Path(directory, "tasks.py").write_text(tasks)
        command = [sys.executable, "-m", "disque", "tasks:worker", "--processes", "0", "--threads", "0"]
        process = self.enter(subprocess.Popen(command, cwd=directory, stderr=subprocess.DEVNULL))
        self.addCleanup(process.kill)
        self.assertEqual(self.disque.call("q", "x", timeout=PATIENCE), b"done")
        process.send_signal(signal.SIGTERM)
        self.assertEqual(process.wait(PATIENCE), 0)


class NoneOptions(OneServer):
    def settings(self, id):
        varying = ("id", "ctime", "ttl", "next-requeue-within", "next-awake-within")
        return {name: value for name, value in self.disque.show(id).items() if name not in varying}

    def test_job_options_that_are_none_give_a_plain_job(self):
        options = dict.fromkeys(disque._core.AddOptions.__annotations__)
        plain = self.settings(self.disque.add("q", "x"))
        ids = [self.disque.add("q", "x", **options), *self.disque.add_many("q", ["x"], **options)]
        ids.append(self.disque.add("q", "x", attributes={"traceparent": None}))
        self.assertEqual([self.settings(id) for id in ids], [plain] * 3)

    def test_a_call_with_keep_none_keeps_its_result(self):
        with ThreadPoolExecutor() as threads:
            call = threads.submit(self.disque.call, "q", "x", keep=None, timeout=PATIENCE)
            [job] = self.disque.fetch("q", timeout=PATIENCE)
            eventually(lambda: statistic(self.disque, "clients", "blocked_clients"), "the call waits")
            kept = self.disque.show(job.id).get("keep")
            self.disque.complete(job.id, "result")
            self.assertEqual((call.result(), kept), (b"result", PATIENCE + 60))

    def test_none_is_no_progress_report_and_no_reason(self):
        job = disque.Job("id", "q", b"")
        job.progress("half")
        job.progress(None)
        self.assertEqual((job.last_progress, str(disque.TryAgain(None))), ("half", ""))
