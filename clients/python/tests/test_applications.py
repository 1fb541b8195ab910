"""Workers and clients inside applications: event loops, signals, processes, outages and return values."""

import asyncio
import dataclasses
import datetime
import json
import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import disque
from disque import asyncio as aio
from servers import PATIENCE, eventually
from support import statistic
from workers import WorkerTest


class EventLoops(WorkerTest):
    def test_one_client_serves_loops_in_turn_and_side_by_side(self):
        client = aio.Disque(self.node.address)

        async def add():
            await asyncio.gather(*(client.add("q", "x") for _ in range(20)))

        for _ in range(2):
            asyncio.run(add())
        with ThreadPoolExecutor(4) as threads:
            list(threads.map(lambda _: asyncio.run(add()), range(8)))
        loop = asyncio.new_event_loop()
        loop.run_until_complete(add())
        loop.close()
        asyncio.run(add())
        self.assertEqual(self.disque.length("q"), 12 * 20)
        eventually(lambda: statistic(self.disque, "clients", "connected_clients") == 1, "no connection is left")


@dataclasses.dataclass
class Point:
    x: int


class Threads(WorkerTest):
    server_options = ("--appendonly", "yes")

    def test_a_returned_object_is_a_json_result(self):
        class Opaque:
            pass

        returned = {"dict": {"a": [1]}, "zero": 0, "false": False, "point": Point(3), "opaque": Opaque()}
        self.worker.on("q")(lambda job: returned[job.text])
        self.worker.on("own")(lambda job: self.disque.complete(job.id, "mine"))
        stop = self.start()
        results = [self.disque.call("q", name) for name in returned]
        self.assertEqual([result and json.loads(result) for result in results], [{"a": [1]}, 0, False, {"x": 3}, None])
        self.assertTrue(self.has_logged("Opaque is not JSON"))
        self.disque.wait(id := self.disque.add("own", "x", keep=60))
        stop()
        self.assertEqual(self.disque.wait(id)[0].result, b"mine")

    def test_an_odd_delay_does_not_park_the_job(self):
        delays = [-0.001, datetime.timedelta(seconds=-1), float("nan"), "soon"]

        @self.worker.on("q")
        def handle(job):
            if job.attempt == 1:
                raise disque.TryAgain(delay=delays[int(job.text)])
            return "done"

        self.start()
        for index in range(len(delays)):
            self.assertEqual(self.disque.call("q", str(index), timeout=PATIENCE), b"done")

    def test_a_snooze_and_a_deploy_use_up_no_attempt(self):
        started = threading.Event()

        @self.worker.on("q")
        async def handle(job):
            if job.additional_deliveries < 2:
                raise disque.Snooze(delay=[0.01, -1][job.additional_deliveries])
            started.set()
            await job.cancellation.wait_async()
            job.cancellation.check()

        self.worker.grace = 0
        id = self.disque.add("q", "x", max_deliveries=1, backoff=600)
        stop = self.start()
        self.assertTrue(started.wait(PATIENCE))
        stop()
        [job] = self.disque.fetch("q", "q.dead", timeout=PATIENCE)
        self.assertEqual((job.id, job.nacks), (id, 0))
        self.assertEqual(self.disque.snooze(id, token=job.token), 1)
        self.assertEqual(self.disque.length("q"), 1)

    def test_it_runs_again_after_a_stop(self):
        self.worker.on("q")(lambda job: "done")
        for _ in range(2):
            stop = self.start()
            self.assertEqual(self.disque.call("q", "x", timeout=PATIENCE), b"done")
            stop()

    def test_a_failure_has_the_stack_trace_and_the_worker_has_a_name(self):
        names = []

        @self.worker.on("q")
        def divide(job):
            names.append(self.disque.command("SHOW", job.id, "WORKER"))
            raise KeyError("k" * 10_000)

        self.start()
        self.assertRaises(disque.JobFailed, self.disque.call, "q", "x", max_deliveries=1)
        summary, trace = self.disque.dead_letters("q")[0].last_error.split("\n", 1)
        self.assertEqual(summary, f"KeyError: '{'k' * 489}")
        self.assertIn("in divide", trace)
        self.assertRegex(names[0][names[0].index(b"worker-name") + 1], rb".:%d$" % os.getpid())

    def test_outcomes_are_recorded_after_an_outage(self):
        self.worker = self.package.Worker(client=lambda: self.package.Disque(self.node.address, rounds=1))
        started, release = threading.Semaphore(0), threading.Event()

        @self.worker.on("q")
        async def handle(job):
            started.release()
            await asyncio.to_thread(release.wait)
            if job.text == "bad":
                raise disque.GiveUp("no")

        ids = [self.disque.add("q", body, retry=600, keep=60, sync=True) for body in ("good", "bad")]
        self.start()
        self.addCleanup(release.set)
        self.assertTrue(all(started.acquire(timeout=PATIENCE) for _ in ids))
        self.node.kill()
        release.set()
        eventually(lambda: all(self.has_logged(f"outcome of job {id}") for id in ids), "both have failed once")
        self.node.start()
        self.assertEqual([end.reason for end in self.disque.wait(*ids, timeout=PATIENCE)], ["acknowledged", "dead"])


class Asyncio(Threads):
    package = aio


WORKER = """
import asyncio, signal, sys, disque.asyncio
worker = disque.asyncio.Worker(ADDRESS)
@worker.on("q")
async def handle(job):
    print("started")
    while not worker._stopping.is_set():
        await asyncio.sleep(0.01)
    return "finished"
"""


class Signals(WorkerTest):
    def terminate(self, code, number=signal.SIGTERM):
        """Signal a program during a job, which must finish. Return its status and the rest of its output."""
        id = self.disque.add("q", "x", keep=60)
        process = self.program(WORKER + code)
        self.assertEqual(process.stdout.readline(), "started\n")
        process.send_signal(number)
        status = process.wait(PATIENCE)
        self.assertEqual(self.disque.wait(id)[0].result, b"finished")
        return status, process.stdout.read()

    def test_a_handler_in_the_loop_is_called_too(self):
        code = """
async def main():
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, (stop := asyncio.Event()).set)
    await asyncio.gather(worker.run(), stop.wait())
asyncio.run(main())"""
        self.assertEqual(self.terminate(code), (0, ""))

    def test_a_handler_that_exits_waits_for_the_jobs(self):
        code = "signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))\nasyncio.run(worker.run())"
        self.assertEqual(self.terminate(code), (7, ""))

    def test_two_workers_in_one_loop_both_stop(self):
        code = """
other = disque.asyncio.Worker(ADDRESS)
other.on("other")(print)
async def main():
    await asyncio.gather(worker.run(), other.run())
asyncio.run(main())"""
        self.assertEqual(self.terminate(code, signal.SIGINT), (0, ""))

    def test_only_a_program_that_goes_on_serving_is_ended(self):
        code = """
disque.asyncio._signals.LINGER = 0
async def main():
    server = await asyncio.start_server(print, "127.0.0.1", 0)
    await worker.run()
    %s
asyncio.run(main())"""
        self.assertEqual(self.terminate(code % "await server.serve_forever()"), (-signal.SIGTERM, ""))
        self.assertEqual(self.terminate(code % "server.close(); await asyncio.sleep(0.01); print(1)"), (0, "1\n"))


class Command(WorkerTest):
    def run_command(self, code, *options):
        process = self.program(code, "-m", "disque", "app:worker", *options)
        return process.wait(PATIENCE), process.stdout.read()

    def test_an_attribute_error_of_the_application_is_shown(self):
        status, output = self.run_command("import os\nos.nothing")
        self.assertEqual(status, 1)
        self.assertIn("has no attribute 'nothing'", output)
        self.assertIn("app has no worker", self.run_command("")[1])

    def test_a_mistake_in_the_configuration_ends_all_processes(self):
        locked = self.server("--requirepass", "secret").address
        for package, address, text in [
            ("disque", f"disque://:wrong@{locked}", "is the password right?"),
            ("disque.asyncio", f"disque://:wrong@{locked}", "is the password right?"),
            ("disque", "http://x", "invalid address"),
        ]:
            code = f"import {package}\nworker = {package}.Worker({address!r})\nworker.on('q')(print)"
            status, output = self.run_command(code, "--processes", "2")
            self.assertEqual(status, 1)
            self.assertRegex(output, f"disque-worker: .*{text}")

    def test_children_run_atexit_handlers_but_keep_the_supervisors_files(self):
        code = """
import atexit, os, tempfile, disque
directory, supervisor = tempfile.TemporaryDirectory(), os.getpid()
atexit.register(lambda: os.getpid() == supervisor or os.write(1, b"exit %d;" % os.path.exists(directory.name)))
worker = disque.Worker(ADDRESS)
worker.on("q")(lambda job: "done")"""
        process = self.program(code, "-m", "disque", "app:worker", "--processes", "2")
        self.assertEqual(self.disque.call("q", "x", timeout=PATIENCE), b"done")
        process.terminate()
        self.assertEqual(process.communicate(timeout=PATIENCE)[0].count("exit 1;"), 2)
