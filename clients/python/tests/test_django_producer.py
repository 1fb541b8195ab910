"""Django: transactions, lost results and decorated tasks."""

import contextlib
import datetime
import functools
import os
import signal
import time
import uuid
from unittest import mock

import disque.django
import django
from disque.testing import capture
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.db import transaction
from django.tasks import task, task_backends
from django.tasks.exceptions import TaskResultDoesNotExist
from django.tasks.signals import task_enqueued, task_finished
from django.test import override_settings
from django.utils import timezone
from servers import PATIENCE, eventually
from test_successors import FORMS
from workers import WorkerTest

if not settings.configured:
    DATABASE = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
    settings.configure(INSTALLED_APPS=["disque.django"], DATABASES={"default": DATABASE, "other": {**DATABASE}})
    django.setup()


@task
def echo(value):
    return value


@task
def summarize():
    return [each.return_value for each in disque.django.current_batch()]


@task
def given_up():
    raise disque.GiveUp


@task
def returns_successors(form):
    return FORMS[form](lambda: disque.Then("next", "{}"))


@task
def fail():
    raise KeyError("k")


@task
@disque.django.options(enqueue_timeout=0.1)
def hasty():
    pass


def with_database(function):
    return functools.wraps(function)(lambda *args, **kwargs: function(*args, database="db", **kwargs))


@task
@with_database
def look_up(id: uuid.UUID, database):
    return [id.int, database]


def finished(result):
    eventually(lambda: result.refresh() or result.is_finished, "the task has finished")
    return result


@contextlib.contextmanager
def rolled_back(using=None):
    with transaction.atomic(using):
        yield
        transaction.set_rollback(True, using)


class BackendTest(WorkerTest):
    def configure(self, **options):
        backend = {"BACKEND": "disque.django.DisqueBackend", "OPTIONS": {"url": self.node.address, **options}}
        self.enter(override_settings(TASKS={"default": backend}))
        self.backend = task_backends["default"]

    def start(self):
        self.worker = self.backend.worker(threads=1)
        return super().start()


class Transactions(BackendTest):
    def setUp(self):
        super().setUp()
        self.configure()

    def test_a_task_is_enqueued_by_the_commit(self):
        announced, values = [], [1]
        task_enqueued.connect(receiver := lambda task_result, **_: announced.append(task_result.id))
        self.addCleanup(task_enqueued.disconnect, receiver)
        with transaction.atomic():
            with rolled_back():
                echo.enqueue("rolled back")
            results = [echo.enqueue(values), echo.enqueue(2)]
            values.append("too late")
            results.append(disque.django.after(results, summarize).enqueue())
            self.assertRaises(TypeError, echo.enqueue, object())
            self.assertEqual((self.disque.length("default"), announced), (0, []))
        self.assertEqual((self.disque.length("default"), announced), (2, [each.id for each in results]))
        self.start()
        self.assertEqual(finished(results[2]).return_value, [[1], 2])

    def test_the_server_holds_a_prepared_callback_after_its_commit(self):
        member = echo.using(run_after=timezone.now() + datetime.timedelta(hours=1)).enqueue(1)
        with transaction.atomic():
            id = disque.django.after([member], summarize, only_if_succeeded=True).enqueue().id
        self.start()
        status = self.backend.status(id)
        self.assertEqual((status.state, status.batch.open), ("delayed", 1))
        self.disque.enqueue(member.id)
        result = finished(summarize.get_result(id))
        self.assertEqual((result.return_value, result.attempts, result.errors), ([1], 1, []))

    def test_only_if_succeeded_fails_after_a_failure_or_a_rollback(self):
        self.configure(attempts=1)
        with rolled_back():
            unsent = echo.enqueue(1)
        good, bad = echo.enqueue(1), fail.enqueue()
        failing = disque.django.after([good, bad], summarize, only_if_succeeded=True).enqueue()
        dependent = disque.django.after([failing], summarize, only_if_succeeded=True).enqueue()
        incomplete = disque.django.after([good, unsent], summarize, only_if_succeeded=True).enqueue()
        self.start()
        for result, text in ((failing, bad.id), (dependent, failing.id), (incomplete, unsent.id)):
            self.assertEqual((finished(result).status, result.attempts), ("FAILED", 0))
            self.assertIn(text, result.errors[0].traceback)
        with capture(eager=True):
            self.assertRaises(disque.GiveUp, disque.django.after([unsent], summarize, only_if_succeeded=True).enqueue)

    def test_a_callback_whose_batch_has_failed_is_announced(self):
        announced = []
        task_finished.connect(receiver := lambda task_result, **_: announced.append(task_result.id))
        self.addCleanup(task_finished.disconnect, receiver)
        callback = disque.django.after([given_up.enqueue()], summarize).enqueue()
        self.start()
        eventually(lambda: callback.id in announced, "task_finished is sent")
        self.assertEqual((finished(callback).status, callback.attempts), ("FAILED", 0))

    def test_a_task_that_returns_successors_fails_with_the_remedy(self):
        results = [returns_successors.enqueue(form) for form in FORMS]
        self.start()
        for result in results:
            self.assertEqual((finished(result).status, result.attempts), ("FAILED", 1), result.args)
            self.assertIn("use disque.django.after", result.errors[0].traceback)

    def test_a_task_waits_for_every_database(self):
        for outer, length in ((rolled_back("other"), 0), (transaction.atomic("other"), 1)):
            with outer:
                with transaction.atomic():
                    echo.enqueue(1)
                self.assertEqual(self.disque.length("default"), 0)
            self.assertEqual(self.disque.length("default"), length)

    def test_a_task_has_its_id_before_the_commit(self):
        self.start()
        eventually(lambda: self.disque.queue("default"), "the worker has created the queue by waiting on it")
        with transaction.atomic():
            id = (result := echo.enqueue(1)).id
            self.assertEqual((echo.get_result(id).status, self.disque.queue("default")["jobs-in"]), ("READY", 0))
        self.assertEqual((result.id, finished(echo.get_result(id)).return_value), (id, 1))
        with rolled_back():
            id = echo.enqueue(2).id
        self.assertEqual(self.backend.status(id).state, "cancelled")
        self.assertEqual(self.disque.queue("default")["jobs-in"], 1)

    def test_a_capture_follows_the_transaction(self):
        with capture(eager=True) as tasks:
            with transaction.atomic():
                results = [echo.enqueue(1), echo.enqueue(2)]
                self.assertEqual((echo.get_result(results[0].id).status, tasks.enqueued), ("READY", []))
            with rolled_back():
                echo.enqueue(3)
            self.assertEqual([finished(each).return_value for each in results], [1, 2])
            self.assertEqual(len(tasks.enqueued), 2)

    def test_waiting_for_a_task_inside_its_transaction_raises(self):
        self.start()
        with transaction.atomic():
            result = echo.enqueue(1)
            self.assertRaisesRegex(RuntimeError, "after the atomic block", finished, result)
        self.assertEqual(finished(result).return_value, 1)

    def test_the_option_sends_a_task_at_once(self):
        self.configure(enqueue_on_commit=False)
        with self.assertNoLogs("disque"), rolled_back():
            echo.enqueue(1)
            self.assertEqual(self.disque.length("default"), 1)


class Results(BackendTest):
    def setUp(self):
        super().setUp()
        self.configure()

    def test_the_option_retry_is_refused_with_the_right_names(self):
        self.assertRaisesRegex(ImproperlyConfigured, "use attempts.*lease", self.configure, retry=3)

    def test_a_result_whose_value_is_lost_raises(self):
        result = echo.enqueue(1)
        self.disque.ack(result.id)  # This leaves the outcome that an eviction leaves: acknowledged, without a result.
        self.assertRaisesRegex(TaskResultDoesNotExist, "return value is lost", result.refresh)

    def test_a_key_lasts_a_minute_and_a_task_that_is_cancelled_later_has_failed_all_the_same(self):
        self.assertEqual(self.disque.show(echo.enqueue(1).id)["window"], 60)
        self.enter(mock.patch("disque._client._resending.WINDOW", 0.001))
        id = echo.enqueue(1).id
        eventually(lambda: self.disque.show(id)["ctime"] < time.time_ns() - 10**7, "the window has passed")
        self.backend.cancel(id)
        self.assertNotIn("window", self.disque.show(id))
        self.assertEqual((echo.get_result(id).status, self.backend.get_result(id).status), ("FAILED", "FAILED"))
        self.assertIn("cancelled", echo.get_result(id).errors[0].traceback)

    def test_every_call_has_the_deadline_of_the_options(self):
        self.configure(enqueue_timeout=100 * PATIENCE)
        id = echo.enqueue(1).id
        self.enter(mock.patch.multiple(self.backend.disque._core.pool, reply_timeout=100 * PATIENCE))
        self.node.process.send_signal(signal.SIGSTOP)
        os.waitpid(self.node.process.pid, os.WUNTRACED)
        self.assertRaises(disque.ReplyLost, hasty.enqueue)
        for call in (echo.enqueue, echo.get_result, self.backend.status, self.backend.cancel):
            self.assertRaisesRegex(disque.Unreachable, "not answered lately", call, id)

    def test_a_decorator_may_supply_an_argument(self):
        self.start()
        for result in (look_up.enqueue(uuid.UUID(int=7)), look_up.enqueue(id=uuid.UUID(int=7))):
            self.assertEqual(finished(result).return_value, [7, "db"])


class Policies(BackendTest):
    def test_a_task_without_options_has_the_attempts_and_the_backoff_of_all_tasks(self):
        self.configure()
        self.assertEqual(self.disque.show((result := fail.enqueue()).id)["default-backoff"], "1s..1h")
        self.disque.set_policy("default", backoff="1ms..1ms")
        self.start()
        self.assertEqual(len(finished(result).errors), 14)

    def test_a_policy_may_allow_more_attempts_than_the_default(self):
        self.configure()
        self.disque.set_policy("default", max_deliveries=18, backoff="1ms..1ms")
        self.start()
        self.assertEqual(len(finished(fail.enqueue()).errors), 18)

    def test_the_options_of_the_worker_hold_for_the_task_of_a_producer_without_any(self):
        self.configure()
        self.assertEqual(self.disque.show((result := fail.enqueue()).id)["task-format"], 1)
        self.configure(attempts=20, backoff="1ms..1ms")
        self.start()
        self.assertEqual(len(finished(result).errors), 20)

    def test_a_queued_task_keeps_the_one_attempt_that_was_its_default(self):
        self.configure(attempts=1)
        result = fail.enqueue()
        self.configure()
        self.start()
        self.assertEqual(len(finished(result).errors), 1)

    def test_a_task_that_waits_for_a_commit_declares_that_nobody_answers_status_checks(self):
        self.configure()
        with transaction.atomic():
            self.assertEqual(self.disque.show(echo.enqueue(1).id)["attributes"][-2:], ["disque-checks", "none"])

    def test_options_win_over_the_policy_and_that_over_the_defaults(self):
        self.disque.set_policy("default", max_deliveries=7, backoff="1ms..1ms", retry=9, ttl="2d")
        for options, attempts, lease, days in (({}, 7, 9, 2), ({"attempts": 1, "lease": 60, "ttl": 86_400}, 1, 60, 1)):
            self.configure(**options)
            job = self.disque.show((result := fail.enqueue()).id)
            self.assertEqual((job["retry"], round(job["ttl"] / 86_400)), (lease, days))
            stop = self.start()
            self.assertEqual(len(finished(result).errors), attempts)
            stop()
