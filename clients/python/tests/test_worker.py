"""Workers on real servers: threads, processes, coroutines, and nodes that die under them."""

import asyncio
import collections
import contextlib
import json
import os
import pathlib
import re
import signal
import subprocess
import sys
import tempfile
import threading
import types
import unittest
import unittest.mock

import disque
from disque import asyncio as disque_asyncio
from servers import PATIENCE, Server, await_members, cluster, eventually
from support import statistic


@contextlib.contextmanager
def running(worker: disque.Worker):
    thread = threading.Thread(target=worker.run)
    thread.start()
    try:
        yield
    finally:
        worker.stop()
        thread.join()


class Threads(unittest.TestCase):
    def setUp(self) -> None:
        self.server = Server()
        self.addCleanup(self.server.remove)
        self.disque = disque.Disque(self.server.address)
        self.addCleanup(self.disque.close)
        self.worker = disque.Worker(self.server.address, threads=4, grace=5)

    def is_empty(self) -> bool:
        return b"registered_jobs:0" in self.disque.command("INFO", "jobs")

    def test_what_a_function_does_decides_about_the_job(self) -> None:
        seen = collections.Counter()
        entered = []

        @self.worker.around
        @contextlib.contextmanager
        def watch(job):
            entered.append(job.id)
            yield

        @self.worker.on("fine", "fails-once", "again", "hopeless")
        def work(job):
            seen[job.queue] += 1
            if job.queue == "fails-once" and job.attempt == 1:
                raise RuntimeError("no")
            if job.queue == "again" and job.attempt < 3:
                raise disque.TryAgain(delay=0.05)
            if job.queue == "hopeless":
                raise disque.GiveUp("no such address")

        for queue in ("fine", "fails-once", "again"):
            self.disque.add(queue, "x")
        with self.assertLogs("disque.worker", "ERROR"), running(self.worker):
            eventually(self.is_empty, "all is done")
            self.disque.add("hopeless", "x")
            eventually(lambda: seen["hopeless"] == 1, "it was tried")
        self.assertEqual(seen, {"fine": 1, "fails-once": 2, "again": 3, "hopeless": 1})
        self.assertEqual(len(entered), 7)

    def test_the_worker_of_the_manual_works(self) -> None:
        manual = pathlib.Path(__file__).parents[3] / "docs" / "guides" / "workers.md"
        program = re.search(r"^```python\n(.*?)^```$", manual.read_text(), re.M | re.S)[1]
        nodes = '["queue-1:7711", "queue-2:7711", "queue-3:7711"]'
        self.assertIn(nodes, program)
        sent, busy = [], iter([True, False, False, False])
        mail = types.ModuleType("mail")
        mail.mail_server_is_busy, mail.send_mail = lambda: next(busy), sent.append
        names = {}
        with unittest.mock.patch.dict(sys.modules, mail=mail):
            program = program.replace(nodes, repr(self.server.address)).replace("delay=60", "delay=0.1")
            exec(program, names)
        self.disque.add("emails", json.dumps({"to": "alice"}))
        self.disque.add("emails", json.dumps({"text": "to nobody"}))
        with self.assertLogs("disque.worker", "ERROR"), running(names["worker"]):
            eventually(lambda: len(sent) == 1, "one is sent")
            eventually(lambda: self.disque.command("QLEN", "emails.dead") == 1, "one is given up")
        self.assertEqual(sent, [{"to": "alice"}])

    def test_a_long_job_keeps_its_lease(self) -> None:
        runs = []

        @self.worker.on("q")
        def work(job):
            runs.append(job.attempt)
            # After a stall, a redelivery could cross a renewal and make its token stale.
            self.disque.command("PAUSE", "q", "out")
            eventually(lambda: b"cmdstat_working" in self.disque.command("INFO", "commandstats"), "it is renewed")
            eventually(lambda: statistic(self.disque, "commandstats", "cmdstat_working") >= 6, "and again")

        self.disque.add("q", "x", retry=1)
        with running(self.worker):
            eventually(lambda: runs and self.is_empty(), "it is done")
        self.assertEqual(runs, [1])

    def test_what_is_not_done_in_time_is_given_back(self) -> None:
        self.worker.grace = 0.1
        begun, let_go = threading.Event(), threading.Event()
        self.addCleanup(let_go.set)

        @self.worker.on("q")
        def work(job):
            begun.set()
            let_go.wait()

        self.disque.add("q", "x", retry=600)
        with running(self.worker), self.assertLogs("disque.worker"):
            begun.wait()
            self.worker.stop()
            [job] = self.disque.fetch("q", timeout=PATIENCE)
        self.assertEqual((job.nacks, job.attempt), (0, 1))

    def test_a_wrong_password_ends_it(self) -> None:
        locked = Server("--requirepass", "sekret")
        self.addCleanup(locked.remove)
        worker = disque.Worker(locked.address)
        worker.on("q")(print)
        with self.assertRaises(disque.AccessDenied):
            worker.run()


class Command(unittest.TestCase):
    def test_processes_are_replaced_and_end_on_a_signal(self) -> None:
        server = Server()
        self.addCleanup(server.remove)
        with tempfile.TemporaryDirectory() as directory:
            pathlib.Path(directory, "tasks.py").write_text(
                "import os, disque\n"
                f"worker = disque.Worker({server.address!r}, threads=2)\n"
                "@worker.on('q')\n"
                "def work(job):\n"
                "    if job.text == 'die' and not os.path.exists('died'): open('died', 'w'); os._exit(9)\n"
                "    with open('done', 'a') as done: done.write(f'{job.text} {os.getpid()}\\n')\n"
            )
            command = [sys.executable, "-m", "disque", "tasks:worker", "--processes", "2"]
            log = pathlib.Path(directory, "log")
            with log.open("w") as stderr:
                process = subprocess.Popen(command, cwd=directory, stderr=stderr)
            self.addCleanup(process.kill)
            with disque.Disque(server.address) as client:
                client.add("q", "die", retry=1)
                for number in range(100):
                    client.add("q", str(number), retry=1)
                done = pathlib.Path(directory, "done")
                eventually(lambda: done.exists() and len({line.split()[0] for line in done.open()}) == 101, "all is done")
            # A supervisor that is stopping replaces no process.
            eventually(lambda: "is replaced" in log.read_text(), "the process is replaced")
            process.send_signal(signal.SIGTERM)
            self.assertEqual(process.wait(timeout=20), 0, log.read_text())
            missing = subprocess.run([*command[:3], "nothing:x"], cwd=directory, capture_output=True, text=True)
            self.assertIn("there is no module nothing", missing.stderr)


    def test_the_first_example_of_the_readme_works(self) -> None:
        server = Server()
        self.addCleanup(server.remove)
        readme = pathlib.Path(__file__).parent.parent.joinpath("README.md").read_text()
        example = readme.split("```python\n")[1].split("```")[0]
        with tempfile.TemporaryDirectory() as directory:
            pathlib.Path(directory, "tasks.py").write_text(example.replace("7711", str(server.port)))
            subprocess.run([sys.executable, "tasks.py"], cwd=directory, check=True)
            command = [sys.executable, "-u", "-m", "disque", "tasks:worker", "--threads", "1"]
            with subprocess.Popen(command, cwd=directory, stdout=subprocess.PIPE, text=True) as process:
                lines = [process.stdout.readline() for _ in range(2)]
                process.send_signal(signal.SIGINT)
        self.assertEqual(lines, ["sending welcome alice\n", "sending remind bob\n"])
        self.assertEqual(process.returncode, 0)


class Tasks(unittest.IsolatedAsyncioTestCase):
    async def test_coroutines_do_jobs_and_failures_come_back(self) -> None:
        server = Server()
        self.addCleanup(server.remove)
        worker = disque_asyncio.Worker(server.address, tasks=20, grace=0.2)
        attempts = collections.Counter()

        @worker.on("q")
        async def work(job):
            attempts[job.text] += 1
            await asyncio.sleep(0.01)
            if job.text == "7" and job.attempt == 1:
                raise RuntimeError("no")
            if job.text == "late":
                await asyncio.sleep(600)

        async with disque_asyncio.Disque(server.address) as client:
            for number in range(50):
                await client.add("q", str(number))
            with self.assertLogs("disque.worker"):
                run = asyncio.create_task(worker.run())
                while b"registered_jobs:0" not in await client.command("INFO", "jobs"):
                    await asyncio.sleep(0.01)
                self.assertEqual((len(attempts), attempts["7"], attempts["8"]), (50, 2, 1))
                await client.add("q", "late", retry=600)
                while not attempts["late"]:
                    await asyncio.sleep(0.01)
                worker.stop()
                await run
            self.assertEqual(len(await client.fetch("q")), 1)


class Kills(unittest.TestCase):
    def test_no_job_is_lost_while_nodes_are_killed(self) -> None:
        """Every confirmed job is done. Those done twice were under way at a node that was killed, or delivered again."""
        count = int(os.environ.get("DISQUE_TEST_JOBS", 10_000))
        nodes = cluster(3, "--appendonly", "yes", "--appendfsync", "no")
        for node in nodes:
            self.addCleanup(node.remove)
        addresses = [node.address for node in nodes]
        runs: collections.Counter[str] = collections.Counter()
        again: set[str] = set()
        worker = disque.Worker(addresses, threads=8)

        @worker.on("q")
        def work(job):
            runs[job.id] += 1
            if job.attempt > 1:
                again.add(job.id)

        confirmed: list[str] = []
        unknown = 0

        def produce(client: disque.Disque, number: int) -> None:
            nonlocal unknown
            for job in range(number):
                try:
                    confirmed.append(client.add("q", str(job), retry=2, replicate=2))
                except disque.DisqueError:
                    unknown += 1

        with running(worker), disque.Disque(addresses) as client:
            producers = [threading.Thread(target=produce, args=(client, count // 4)) for _ in range(4)]
            for thread in producers:
                thread.start()
            kills = 0

            def await_adds(more: int) -> None:
                target = len(confirmed) + more
                while len(confirmed) < target and any(thread.is_alive() for thread in producers):
                    before = len(confirmed) + unknown
                    eventually(lambda: len(confirmed) + unknown > before or before == count // 4 * 4, "an add ends")

            while any(thread.is_alive() for thread in producers):
                node = nodes[kills % 3]
                await_adds(count // 8)
                node.kill()
                await_adds(count // 50)
                node.start()
                kills += 1
                await_members(nodes)
            for id in confirmed:
                eventually(lambda: id in runs, "every confirmed job is done")
        twice = {id for id, times in runs.items() if times > 1}
        print(f"{len(confirmed)} confirmed, {unknown} uncertain, {kills} kills, {len(twice)} done twice")
        self.assertGreater(len(confirmed), count * 0.9)
        # A node that was killed cannot tell what it had delivered since the last sync, so the copies deliver it once more.
        self.assertLess(len(twice), max(50, count // 20))


if __name__ == "__main__":
    unittest.main()
