"""The backend for django.tasks, in a project that `django-admin startproject` has made."""

import asyncio
import datetime
import importlib
import os
import pathlib
import subprocess
import sys
import tempfile
import threading
import unittest

import django
from django.core.exceptions import ImproperlyConfigured
from django.core.management import CommandError, call_command
from django.tasks import default_task_backend, task_backends
from django.tasks.exceptions import TaskResultDoesNotExist
from servers import PATIENCE, Server, eventually

SETTINGS = """
INSTALLED_APPS += ["disque.django"]
TASKS = {
    "default": {
        "BACKEND": "disque.django.DisqueBackend",
        "QUEUES": ["default", "mail"],
        "OPTIONS": {"url": URL, "attempts": 1},
    },
    "retrying": {
        "BACKEND": "disque.django.DisqueBackend",
        "OPTIONS": {"url": URL, "attempts": 3, "backoff": 0.01, "queue_prefix": "retrying:"},
    },
    "once": {
        "BACKEND": "disque.django.DisqueBackend",
        "OPTIONS": {"url": URL, "attempts": 3, "lease": 0, "queue_prefix": "once:"},
    },
    "mistaken": {"BACKEND": "disque.django.DisqueBackend", "OPTIONS": {"retries": 3}},
}
"""
TASKS = """
from django.contrib.auth.models import User
from django.tasks import task

@task(queue_name="mail", priority=5)
def sign_up(name, *, domain):
    return {"id": User.objects.create(username=name, email=f"{name}@{domain}").pk}

@task
async def count(name):
    return await User.objects.filter(username=name).acount()

@task(takes_context=True)
def flaky(context, until):
    if context.attempt < until:
        raise ValueError(f"attempt {context.attempt}")
    return [context.task_result.id, context.task_result.status]
"""


def finished(result):
    eventually(lambda: result.refresh() or result.is_finished, "the task has finished")
    return result


class Project(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        server = Server()
        cls.addClassCleanup(server.remove)
        root = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        subprocess.run([sys.executable, "-m", "django", "startproject", "shop", root], check=True)
        with (root / "shop/settings.py").open("a") as settings:
            settings.write(f"URL = 'disque://{server.address}'\n{SETTINGS}")
        (root / "shop/tasks.py").write_text(TASKS)
        sys.path.insert(0, str(root))
        os.environ["DJANGO_SETTINGS_MODULE"] = "shop.settings"
        django.setup()
        call_command("migrate", verbosity=0, skip_checks=True)
        cls.tasks = importlib.import_module("shop.tasks")
        for options in (["--processes", "2"], ["--backend", "retrying"]):
            command = [sys.executable, "manage.py", "disque_worker", "--skip-checks", *options]
            cls.addClassCleanup(cls.stop, subprocess.Popen(command, cwd=root, stderr=subprocess.DEVNULL))

    @staticmethod
    def stop(worker):
        worker.terminate()
        assert worker.wait(PATIENCE) == 0

    def test_tasks_use_the_database_and_return_values(self):
        result = self.tasks.sign_up.enqueue("alice", domain="example.com")
        self.assertEqual(result.status, "READY")
        self.assertEqual((finished(result).return_value, result.attempts), ({"id": 1}, 1))
        self.assertTrue(result.enqueued_at <= result.started_at <= result.finished_at)
        again = self.tasks.sign_up.get_result(result.id)
        self.assertEqual((again.args, again.kwargs, again.task.priority), (["alice"], {"domain": "example.com"}, 5))
        self.assertEqual(finished(asyncio.run(self.tasks.count.aenqueue("alice"))).return_value, 1)

    def test_a_failed_task_has_its_error_and_is_a_dead_letter(self):
        result = finished(self.tasks.flaky.enqueue(2))
        self.assertEqual((result.status, [error.exception_class for error in result.errors]), ("FAILED", [ValueError]))
        self.assertIn("attempt 1", result.errors[0].traceback)
        eventually(lambda: default_task_backend.disque.dead_letters("default"), "it is dead-lettered")
        self.assertIn("in flaky", default_task_backend.disque.dead_letters("default")[0].last_error)

    def test_the_result_of_a_task_follows_its_redrive(self):
        task, disque = self.tasks.sign_up, default_task_backend.disque
        finished(task.enqueue("taken", domain="example.com"))
        result = finished(task.enqueue("taken", domain="example.org"))
        self.assertEqual(result.status, "FAILED")
        self.tasks.User.objects.filter(username="taken").delete()
        eventually(lambda: disque.redrive("mail"), "it is redriven")
        eventually(lambda: result.refresh() or result.status == "SUCCESSFUL", "it has succeeded")
        self.assertEqual(result.return_value, {"id": self.tasks.User.objects.get(email="taken@example.org").pk})
        self.assertEqual(default_task_backend.status(result.id).state, "succeeded")

    def test_attempts(self):
        task = self.tasks.flaky.using(backend="retrying")
        result = finished(task.enqueue(3))
        self.assertEqual((result.return_value, result.attempts, len(result.errors)), ([result.id, "RUNNING"], 3, 2))
        self.assertEqual(finished(task.enqueue(4)).status, "FAILED")

    def test_a_task_that_cannot_run_again_fails_at_once(self):
        worker = task_backends["once"].worker(["default"], threads=1)
        thread = threading.Thread(target=worker.run)
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(worker.stop)
        self.assertEqual(finished(self.tasks.flaky.using(backend="once").enqueue(2)).status, "FAILED")

    def test_a_deferred_task_waits_and_fails_if_its_job_is_cancelled(self):
        later = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=40)
        result = self.tasks.count.using(run_after=later, priority=-7).enqueue("bob")
        job = default_task_backend.disque.show(result.id)
        self.assertEqual((round(job["delay"] / 86_400), job["priority"]), (40, -7))
        again = default_task_backend.get_result(result.id)
        self.assertEqual((again.status, again.task.run_after), ("READY", later))
        default_task_backend.disque.cancel(result.id)
        self.assertIn("cancelled", finished(result).errors[0].traceback)

    def test_a_task_that_is_sent_to_a_topic_succeeds_without_a_result(self):
        default_task_backend.disque.bind("retrying:default", "copies")
        self.addCleanup(default_task_backend.disque.unbind, "retrying:default", "copies")
        result = finished(self.tasks.count.using(backend="retrying").enqueue("bob"))
        self.assertEqual((result.status, result.return_value), ("SUCCESSFUL", None))

    def test_mistakes(self):
        for id in ("unknown", "", "x" * 100_000):
            self.assertRaises(TaskResultDoesNotExist, default_task_backend.get_result, id)
        self.assertRaises(TypeError, self.tasks.count.enqueue, object())
        self.assertRaisesRegex(ImproperlyConfigured, "retries", task_backends.__getitem__, "mistaken")
        self.assertRaisesRegex(CommandError, "not in the backend's QUEUES", call_command, "disque_worker", "other")
