"""What a handler does cannot harm its worker, and a handler learns when it should stop."""

import asyncio
import contextlib
import dataclasses
import logging
import os
import pathlib
import pickle
import queue
import signal
import socket
import subprocess
import sys
import tempfile
import threading

import disque
from disque import asyncio as aio
from servers import PATIENCE, eventually
from support import ServerTest, statistic


class Threads(ServerTest):
    def setUp(self):
        self.node = self.server()
        self.disque = self.client(self.node)
        self.events = queue.SimpleQueue()
        self.release = threading.Event()
        self.addCleanup(self.release.set)
        logger, handler = logging.getLogger("disque.worker"), logging.NullHandler()
        logger.addHandler(handler)
        self.addCleanup(logger.removeHandler, handler)

    def make_worker(self, slots=1, **options):
        return disque.Worker(self.node.address, threads=slots, **options)

    def run_worker(self, worker):
        worker.run()

    def start(self, worker):
        thread = threading.Thread(target=self.run_worker, args=(worker,))
        thread.start()
        for cleanup in (thread.join, worker.stop, self.release.set):
            self.addCleanup(cleanup)

    def next_event(self):
        return self.events.get(timeout=PATIENCE)

    def observe(self, job):
        self.events.put("started")
        job.cancellation.wait(PATIENCE)
        self.events.put(job.cancellation.reason)
        job.cancellation.check()

    def hang(self, job):
        """Ignores the signal."""
        self.events.put(job)
        self.release.wait()

    def test_a_slot_survives_whatever_its_handler_raises(self):
        class Unprintable(Exception):
            def __str__(self):
                raise TypeError

        errors = [SystemExit(1), asyncio.CancelledError(), ValueError("\udc80"), disque.TryAgain(delay=-1)]
        errors.append(Unprintable())
        worker = self.make_worker()

        @worker.on("q")
        def handle(job):
            if job.attempt == 1:
                raise errors[int(job.text)]
            return "second attempt"

        self.start(worker)
        for number in range(len(errors)):
            self.assertEqual(self.disque.call("q", str(number), retry=0.3, timeout=PATIENCE), b"second attempt")

    def test_a_hook_that_suppresses_an_exception_acknowledges_the_job(self):
        worker = self.make_worker()
        worker.around(lambda job: contextlib.suppress(ZeroDivisionError))
        worker.on("q")(lambda job: str(1 // int(job.text)))
        self.start(worker)
        [end] = self.disque.wait(self.disque.add("q", "0", keep=60), timeout=PATIENCE)
        self.assertEqual((end.reason, end.result), ("acknowledged", None))
        self.assertEqual(self.disque.call("q", "1", timeout=PATIENCE), b"1")

    def test_a_result_that_cannot_be_stored_is_reported(self):
        results = ["é" * 35_000, "\udc80", bytearray(65_536)]
        worker = self.make_worker()
        worker.on("q")(lambda job: results[int(job.text)])
        self.start(worker)
        with self.assertLogs("disque.worker", "ERROR") as logs:
            ends = self.disque.wait(*(self.disque.add("q", str(n), keep=60) for n in range(3)), timeout=PATIENCE)
        self.assertEqual([end.reason for end in ends], ["acknowledged"] * 3)
        self.assertEqual([end.result for end in ends], [None, None, bytes(65_536)])
        self.assertIn("70000 bytes", logs.output[0])

    def test_a_running_job_is_not_started_again(self):
        """A lease that cannot be renewed runs out, and the job comes back to the same worker."""
        worker = self.make_worker(4)
        worker.on("q")(self.hang)
        self.start(worker)
        id = self.disque.add("q", "x", retry=0.1, keep=60)
        self.next_event()
        eventually(lambda: self.disque.enqueue(id) and self.disque.show(id)["additional-deliveries"] > 3, "it returns")
        self.assertTrue(self.events.empty())
        self.release.set()
        self.assertEqual(self.disque.wait(id, timeout=PATIENCE)[0].reason, "acknowledged")

    def test_renewal_continues_after_toolate(self):
        """The server refuses a plain WORKING, so the worker names a duration."""
        self.disque.set_policy("q", working_limit=0.001)
        monitor = self.enter(self.raw_monitor())
        worker = self.make_worker()
        worker.on("q")(self.hang)
        self.start(worker)
        id = self.disque.add("q", "x", retry=7)
        self.assertTrue(any(f'"WORKING" "{id}"' in line and '"FOR" "7"' in line for line in monitor))

    def test_a_job_that_starts_after_half_of_its_ttl_keeps_its_lease(self):
        id = self.disque.add("q", "x", ttl=16, retry=600)
        eventually(lambda: self.disque.show(id)["ttl"] < 8, "half of the TTL is over")
        worker = self.make_worker()
        worker.on("q")(self.hang)
        self.start(worker)
        job = self.next_event()
        self.assertRaises(disque.TooLate, self.disque.working, id)
        left = []

        def is_extended():
            job.progress(f"look {len(left)}")
            left.append(self.disque.show(id)["next-requeue-within"])
            return left[-1] > min(left)

        eventually(is_extended, "the lease is extended")
        self.assertIsNone(job.cancellation.reason)

    def test_the_latest_progress_is_shown(self):
        worker = self.make_worker()
        worker.on("q")(self.hang)
        self.start(worker)
        id = self.disque.add("q", "x")
        job = self.next_event()
        for step in range(10_001):
            job.progress(f"{step} rows")
        eventually(lambda: self.disque.show(id).get("progress") == "10000 rows", "the last report is shown")
        job.progress("€" * 400)
        eventually(lambda: self.disque.show(id).get("progress") == "€" * 341, "a long report is cut")
        self.assertLess(statistic(self.disque, "commandstats", "cmdstat_working"), 1000)

    def test_a_job_has_its_own_attempts_and_backoff(self):
        id = self.disque.add("q", "x", max_deliveries=3, backoff=(0.01, 0.02))
        self.assertEqual(self.disque.show(id)["backoff"], "10ms..20ms")
        worker = self.make_worker()
        worker.on("q")(lambda job: 1 / 0)
        self.start(worker)
        eventually(lambda: self.disque.dead_letters("q"), "the job is dead")
        self.assertEqual(self.disque.dead_letters("q")[0].deliveries, 3)

    def raw_monitor(self):
        connection = self.enter(socket.create_connection(("127.0.0.1", self.node.port), PATIENCE))
        connection.sendall(b"MONITOR\r\n")
        lines = connection.makefile()
        lines.readline()
        return contextlib.closing(lines)

    def check_signal(self, reason, cause, **options):
        worker = self.make_worker(**options)
        worker.on("q")(self.observe)
        self.start(worker)
        id = self.disque.add("q", "x", retry=600)
        self.assertEqual(self.next_event(), "started")
        cause(worker, id)
        self.assertEqual(self.next_event(), reason)
        return id

    def test_signal_for_cancel(self):
        self.check_signal("cancelled", lambda worker, id: self.disque.cancel(id))

    def test_signal_for_a_lost_lease(self):
        self.check_signal("lease-lost", lambda worker, id: self.disque.delete(id))

    def test_signal_for_shutdown(self):
        id = self.check_signal("shutdown", lambda worker, id: worker.stop(), grace=0)
        self.assertEqual([job.id for job in self.disque.fetch("q", timeout=PATIENCE)], [id])

    def test_a_hung_job_frees_its_slot_and_fails_only_when_its_code_stops(self):
        self.disque.set_policy("slow", max_deliveries=1)
        worker = self.make_worker(time_limit=600)
        worker.on("slow", time_limit=0.1)(self.hang)
        worker.on("q")(lambda job: "free")
        self.start(worker)
        id = self.disque.add("slow", "x")
        job = self.next_event()
        self.assertEqual(self.disque.call("q", "x", timeout=PATIENCE), b"free")
        self.assertEqual(pickle.loads(pickle.dumps(job)).cancellation.reason, "time-limit")
        self.assertNotIn("cancellation", str(dataclasses.asdict(job)))
        self.disque.command("CONFIG", "RESETSTAT")
        is_renewed = lambda: b"cmdstat_working" in self.disque.command("INFO", "commandstats")  # noqa: E731
        eventually(lambda: self.disque.dead_letters("slow") or is_renewed(), "its lease is renewed")
        self.assertEqual(self.disque.dead_letters("slow"), [])
        self.release.set()
        eventually(lambda: self.disque.dead_letters("slow"), f"{id} is dead-lettered")
        self.assertIn("time-limit", self.disque.dead_letters("slow")[0].last_error)

    def test_invalid_settings_are_refused(self):
        self.assertRaises(ValueError, self.make_worker, time_limit=0)
        worker = self.make_worker(0)
        worker.on("q")(print)
        self.assertRaises(ValueError, self.run_worker, worker)


class Tasks(Threads):
    def make_worker(self, slots=1, **options):
        return aio.Worker(self.node.address, tasks=slots, **options)

    def run_worker(self, worker):
        asyncio.run(worker.run())

    async def observe(self, job):
        self.events.put("started")
        try:
            await job.cancellation.wait_async(PATIENCE)
        finally:
            self.events.put(job.cancellation.reason)
        job.cancellation.check()

    async def hang(self, job):
        self.events.put(job)
        while not self.release.is_set():
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(0.01)

    def test_many_tasks_need_few_connections(self):
        worker = self.make_worker(200)
        worker.on("q")(self.hang)
        self.disque.add_many("q", ["x"] * 201)
        self.start(worker)
        for _ in range(200):
            self.next_event()
        self.assertEqual(self.disque.length("q"), 1)
        self.assertLess(statistic(self.disque, "clients", "connected_clients"), 20)


TASKS = """
import asyncio, os, time, disque, disque.asyncio
threads, tasks = disque.Worker({0!r}, threads=9, grace=600), disque.asyncio.Worker({0!r}, tasks=9, grace=600)
def begin(): os.write(1, b"%d\\n" % os.getpid())
threads.on("q")(lambda job: (begin(), time.sleep(600)))
tasks.on("q")(lambda job: begin() or asyncio.sleep(600))
"""


class CommandLine(ServerTest):
    def check(self, name):
        server = self.server()
        client = self.client(server)
        directory = self.enter(tempfile.TemporaryDirectory())
        pathlib.Path(directory, "tasks.py").write_text(TASKS.format(server.address))
        client.add_many("q", ["x"] * 5)
        command = [sys.executable, "-m", "disque", f"tasks:{name}", "--processes", "2", "--threads", "2"]
        options = {"stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL, "start_new_session": True}
        process = self.enter(subprocess.Popen(command, cwd=directory, **options))
        self.addCleanup(lambda: process.poll() is None and os.killpg(process.pid, signal.SIGKILL))
        self.assertEqual(len({process.stdout.readline() for _ in range(4)}), 2)
        self.assertEqual(client.length("q"), 1)
        # A repeated signal ends the grace period.
        eventually(lambda: process.send_signal(signal.SIGTERM) or process.poll() is not None, "the worker exits")
        self.assertEqual(client.length("q"), 5)

    def test_processes_and_threads(self):
        self.check("threads")

    def test_processes_and_tasks(self):
        self.check("tasks")
