"""Runs the application on three real nodes, through hung tasks, killed processes and a rolling deploy.

Run it from the application's directory: `python manage.py test tests.drills`. It needs `disque-server`.
"""

import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import unittest
import uuid

from disque import Disque
from disque.testing import TemporaryServer
from django.tasks import default_task_backend
from django.test import Client, override_settings

from . import faults

APPLICATION = pathlib.Path(__file__).parents[1]
PATIENCE = 90
#: The next version of the application has a new argument and a new task.
NEW_ARGUMENT = ("due: date) ->", "due: date, language: str = 'en') ->")
NEW_TASK = "\n\n@task\ndef greet(name: str) -> str:\n    return f'hello {name}'\n"
NEW_WORK = """
from billing.tasks import *
order = Order(UUID(int=1), "carol", [Decimal(5)])
print(greet.enqueue("bob").id, write_invoice.enqueue(order, date.today(), language="de").id)
"""


def eventually(condition, what):
    until = time.monotonic() + PATIENCE
    while not (value := condition()):
        assert time.monotonic() < until, f"timed out waiting until {what}"
        time.sleep(0.02)
    return value


def finished(result):
    eventually(lambda: result.refresh() or result.is_finished, f"{result.task.name} has finished")
    return result


class Drills(unittest.TestCase):
    def setUp(self):
        nodes = [self.enterContext(TemporaryServer("--appendonly", "yes")) for _ in range(3)]
        clients = [self.enterContext(Disque(node.address)) for node in nodes]
        for node in nodes[1:]:
            clients[0].command("CLUSTER", "MEET", "127.0.0.1", node.port)
        eventually(lambda: all(b"reachable_nodes:2" in each.command("INFO") for each in clients), "the nodes have met")
        self.directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        # The web application and the workers use different nodes.
        options = {"url": nodes[0].url}
        backend = {"BACKEND": "disque.django.DisqueBackend", "OPTIONS": options}
        self.enterContext(override_settings(TASKS={"default": backend}))
        self.environment = {**os.environ, "DISQUE_URL": nodes[1].url, "BILLING_DATABASE": self.directory / "db"}
        self.environment.pop("DISQUE_PASSWORD", None)
        self.disque = default_task_backend.disque
        self.web = Client()
        self.manage("migrate")

    def manage(self, *arguments, directory=APPLICATION):
        command = [sys.executable, "manage.py", *arguments, "--verbosity", "0"]
        return subprocess.check_output(command, cwd=directory, env=self.environment, text=True)

    def start_worker(self, *options, directory=APPLICATION):
        log = self.enterContext(tempfile.TemporaryFile("w+"))
        command = [sys.executable, "manage.py", "disque_worker", *options]
        worker = subprocess.Popen(command, cwd=directory, env=self.environment, stderr=log)
        self.addCleanup(self.stop_worker, worker, log)
        return worker

    def stop_worker(self, worker, log):
        worker.terminate()
        status = worker.wait(PATIENCE)
        log.seek(0)
        self.assertEqual(status, 0, log.read())

    def start_run(self, count):
        orders = [{"id": uuid.uuid4(), "customer": "alice", "prices": ["1.50"]} for _ in range(count)]
        return self.web.post("/runs", {"due": "2030-01-31", "orders": orders}, content_type="application/json").json()

    def assert_complete(self, run):
        count = len(run["invoices"])
        summary = eventually(lambda: self.web.get(run["summary"]).json().get("result"), "the run has a summary")
        self.assertEqual(summary, {"total": f"{1.5 * count:.2f}", "failed": 0})

    def assert_dead_letters(self, *names):
        def found():
            return [json.loads(letter.body)["task"].split(".")[-1] for letter in self.disque.dead_letters("default")]

        eventually(lambda: len(found()) >= len(names), "the culprits are dead-lettered")
        self.assertEqual(found(), list(names))

    def test_hung_tasks(self):
        hung = [faults.hang.enqueue() for _ in range(4)]
        run = self.start_run(20)
        self.start_worker("--threads", "2")
        self.assert_complete(run)
        self.assertEqual([(finished(each).status, each.attempts) for each in hung], [("FAILED", 1)] * 4)
        self.assert_dead_letters(*["hang"] * 4)

    def test_a_task_that_kills_its_process(self):
        flag = self.directory / "go"
        self.start_worker("--threads", "8")
        neighbours = [faults.wait_for_file.enqueue(str(flag)) for _ in range(7)]
        for each in neighbours:
            eventually(lambda each=each: each.refresh() or each.status == "RUNNING", "the neighbours run")
        culprit = faults.crash.enqueue()
        self.assertEqual(finished(culprit).errors[-1].exception_class_path, "disque.errors.ProcessDied")
        flag.touch()
        self.assertEqual([finished(each).status for each in neighbours], ["SUCCESSFUL"] * 7)
        self.assert_dead_letters("crash")

    def test_a_process_that_is_killed_from_outside(self):
        flag = self.directory / "go"
        self.start_worker("--processes", "2")
        victim = faults.wait_for_file.enqueue(str(flag))
        [worker] = eventually(lambda: victim.refresh() or victim.worker_ids, "the task runs")
        os.kill(int(worker.rpartition(":")[2]), signal.SIGKILL)
        eventually(lambda: victim.refresh() or victim.worker_ids not in ([], [worker]), "it runs again")
        flag.touch()
        self.assertEqual(finished(victim).status, "SUCCESSFUL")
        self.assert_complete(self.start_run(20))
        self.assert_dead_letters()

    def test_a_rolling_deploy(self):
        new = shutil.copytree(APPLICATION, self.directory / "new")
        tasks = new / "billing" / "tasks.py"
        tasks.write_text(tasks.read_text().replace(*NEW_ARGUMENT) + NEW_TASK)
        old_worker = self.start_worker()
        ids = self.manage("shell", "--command", NEW_WORK, directory=new).split()
        for id in ids:
            eventually(lambda id=id: "NeedsNewerWorker" in (default_task_backend.status(id).error or ""), "it waits")
        run = self.start_run(100)
        self.start_worker("--processes", "2", directory=new)
        old_worker.terminate()
        self.assert_complete(run)
        for id in ids:
            eventually(lambda id=id: default_task_backend.status(id).state == "succeeded", "the new work is done")
        self.assertEqual([each.name.split(".")[-1] for each in self.disque.schedules()], ["mark_overdue"])
        self.assert_dead_letters()
