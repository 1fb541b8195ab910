"""Django: quotas, old results, argument types, time limits, deploys, batches and schedules."""

import datetime
import decimal
import json
import threading
import uuid
from unittest import mock

import disque
import disque.django
import django
import pydantic
from disque._client._lookup import Unanswered
from disque.django import signals
from disque.testing import capture
from django.conf import settings
from django.tasks import task, task_backends
from django.tasks.exceptions import TaskResultDoesNotExist
from django.test import override_settings
from servers import PATIENCE, eventually
from workers import WorkerTest

if not settings.configured:
    settings.configure(INSTALLED_APPS=["disque.django"], USE_TZ=True)
    django.setup()

release = threading.Event()
ID = uuid.UUID(int=7)


@task
def price(id: uuid.UUID, factor: decimal.Decimal = decimal.Decimal(1)) -> decimal.Decimal:
    return id.int * factor


@task
def repeat(text, times):
    return text * times


@task
def wait():
    disque.current_job().progress("waiting")
    release.wait()


@task
@disque.django.options(attempts=1, time_limit=0.05)
def slow():
    disque.current_job().cancellation.wait(PATIENCE)


@disque.django.options(attempts=2, backoff=0.01)
@task
def fail():
    raise KeyError("k")


@task
@disque.django.options(attempts=2, backoff=0.01, retry_on=LookupError, give_up_on=IndexError)
def choose(error):
    raise {"key": KeyError, "index": IndexError, "value": ValueError}[error]


@task
@disque.django.options(attempts=3, backoff=0.01)
def opaque():
    return object()


class Offer(pydantic.BaseModel):
    currency: str = "EUR"


@task(takes_context=True)
def publish(context, offer: Offer):
    return [context.task_result.args, sorted(offer.model_fields_set)]


@task
def summarize():
    return [each.status for each in disque.django.current_batch()]


def encode():
    release.wait()


def finished(result):
    eventually(lambda: result.refresh() or result.is_finished, "the task has finished")
    return result


class Backend(WorkerTest):
    def setUp(self):
        super().setUp()
        self.configure()
        release.clear()
        self.enter(mock.patch.dict(disque.django._backend.schedules, clear=True))

    def configure(self, **options):
        backend = {"BACKEND": "disque.django.DisqueBackend", "OPTIONS": {"url": self.node.address, **options}}
        self.enter(override_settings(TASKS={"default": backend}))
        self.backend = task_backends["default"]

    def start(self):
        self.worker = self.backend.worker(threads=3)
        stop = super().start()
        self.addCleanup(release.set)
        return stop

    def test_tasks_reuse_the_cache_backend_of_their_thread(self):
        from django.core.cache import caches
        from django.tasks.signals import task_started

        backends = set()
        task_started.connect(remember := lambda **_: backends.add(caches["default"]))
        self.addCleanup(task_started.disconnect, remember)
        self.start()
        for result in [repeat.enqueue("a", 1) for _ in range(10)]:
            finished(result)
        self.assertIn(len(backends), (1, 2, 3))

    def test_a_plain_worker_reuses_the_cache_backend_too(self):
        from django.core.cache import caches

        self.worker.threads, backends = 1, set()
        remember = self.worker.task(queue="q")(lambda: backends.add(caches["default"]))
        super().start()
        for _ in range(3):
            remember.enqueue().result(PATIENCE)
        self.assertEqual(len(backends), 1)

    def test_results_are_no_unfinished_jobs(self):
        self.configure(queue_prefix="shop.")
        self.disque.set_policy("shop.*", tenant_max_jobs=5)
        self.start()
        for _ in range(10):
            self.assertEqual(finished(repeat.enqueue("a", 2)).return_value, "aa")
            self.assertEqual(len(finished(fail.enqueue()).errors), 2)
            eventually(lambda: self.disque.length("shop.default.dead"), "it is dead-lettered")
            self.disque.cancel(self.disque.dead_letters("shop.default")[0].id)

    def test_a_result_that_cannot_be_stored_does_not_repeat_the_task(self):
        self.start()
        result = finished(opaque.enqueue())
        self.assertEqual((result.attempts, [each.exception_class for each in result.errors]), (1, [TypeError]))

    def test_the_arguments_of_a_result_have_no_marker(self):
        result, args = publish.enqueue(Offer()), [{"currency": "EUR"}]
        self.assertEqual((result.args, publish.get_result(result.id).args), (args, args))
        self.start()
        self.assertEqual(finished(result).return_value, [args, []])

    def test_the_type_of_an_exception_decides_about_a_retry(self):
        self.start()
        results = [finished(choose.enqueue(error)) for error in ("key", "index", "value")]
        self.assertEqual([len(result.errors) for result in results], [2, 1, 1])
        self.assertIs(results[1].errors[0].exception_class, IndexError)

    def test_a_task_with_a_concurrency_needs_its_own_queue(self):
        backend = {"BACKEND": "disque.django.DisqueBackend", "OPTIONS": {"url": self.node.address}}
        self.enter(override_settings(TASKS={"default": {**backend, "QUEUES": ["default", "videos"]}}))
        self.backend, limited = task_backends["default"], disque.django.options(concurrency=1)(task(encode))
        with mock.patch.dict(globals(), encode=limited):
            self.assertRaisesRegex(ValueError, "encode has concurrency=1, .* the queue 'default'", self.backend.worker)
        self.enter(mock.patch.dict(globals(), encode=limited.using(queue_name="videos")))
        videos = [encode.enqueue() for _ in range(3)]
        self.start()
        eventually(lambda: self.disque.length("videos") == 2, "one is running")
        self.assertEqual(finished(repeat.enqueue("a", 2)).return_value, "aa")
        self.assertEqual(self.disque.length("videos"), 2)
        release.set()
        self.assertEqual([finished(each).status for each in videos], ["SUCCESSFUL"] * 3)

    def test_a_result_may_be_larger_than_an_outcome(self):
        self.start()
        self.assertEqual(finished(repeat.enqueue("a", 100_000)).return_value, "a" * 100_000)

    def test_a_stored_result_is_found_although_a_node_that_may_know_its_job_is_silent(self):
        self.start()
        stored, other = finished(repeat.enqueue("a", 100_000)), finished(repeat.enqueue("a", 2))
        self.enter(mock.patch("disque._client._lookup.latest", side_effect=Unanswered("a node did not answer")))
        self.assertEqual(repeat.get_result(stored.id).return_value, "a" * 100_000)
        self.assertFalse(repeat.get_result(other.id).is_finished)

    def test_jobs_and_results_of_an_earlier_release(self):
        fields = dict.fromkeys(["enqueued_at", "started_at", "last_attempted_at", "finished_at", "run_after"])
        fields |= {"task": repeat.module_path, "queue_name": "default", "priority": 0, "args": ["a", 2], "kwargs": {}}
        fields |= {"status": "READY", "errors": [], "worker_ids": [], "return_value": None}
        old = "D-00000000-" + "/+" * 12 + "-0001"
        done = json.dumps(fields | {"status": "SUCCESSFUL", "return_value": "old"})
        self.disque.add("django.results", done, key=old, delay=600)
        self.assertEqual([repeat.get_result(id).return_value for id in (old, old.replace("/+", "_-"))], ["old"] * 2)
        id = self.disque.add("default", json.dumps(fields), keep=60)
        self.disque.add("django.results", json.dumps(fields), key=id, delay=600)
        self.start()
        self.assertEqual(finished(repeat.get_result(id)).return_value, "aa")

    def test_a_running_task_and_its_progress(self):
        self.start()
        result = wait.enqueue()
        self.assertRegex(result.id, r"^[\w-]+$")
        eventually(lambda: self.backend.status(result.id).progress == "waiting", "it reports progress")
        result.refresh()
        self.assertEqual((result.status, result.attempts, bool(result.started_at)), ("RUNNING", 1, True))

    def test_a_cancelled_task_has_failed_until_it_is_forgotten(self):
        result = repeat.enqueue("a", 2)
        self.backend.cancel(result.id)
        self.assertEqual((finished(result).status, repeat.get_result(result.id).args), ("FAILED", ["a", 2]))
        self.configure(result_ttl=0.05)
        self.backend.cancel(id := repeat.enqueue("a", 2).id)
        eventually(lambda: self.backend.status(id).state == "unknown", "its outcome has expired")
        self.assertRaises(TaskResultDoesNotExist, repeat.get_result, id)

    def test_a_time_limit_is_an_attempt_and_its_failure_is_final(self):
        stop = self.start()
        result = finished(slow.enqueue())
        stop()
        self.assertEqual((finished(result).status, result.attempts), ("FAILED", 1))
        self.assertEqual([error.exception_class for error in result.errors], [disque.JobAborted])

    def test_an_unknown_task_waits_for_a_newer_worker(self):
        self.enter(mock.patch("disque._tasks._rules.DEPLOY_PAUSES", (0.01, 0.01)))
        result = repeat.enqueue("a", 2)
        with mock.patch.dict(globals(), repeat=None):
            self.start()
            eventually(lambda: self.disque.show(result.id)["additional-deliveries"] > 7, "it is left several times")
        self.assertEqual((finished(result).return_value, result.attempts), ("aa", 1))

    def test_a_batch_a_schedule_and_typed_values(self):
        disque.django.schedule(price, cron="0 0 1 1 *", args=[ID], kwargs={"factor": decimal.Decimal("0.5")})
        started = mock.Mock()
        signals.worker_started.connect(receiver := lambda **details: started(details["backend"].alias))
        self.addCleanup(signals.worker_started.disconnect, receiver)
        callback = disque.django.after(
            [fail.enqueue(), price.enqueue(ID)], summarize, only_if_succeeded=False
        ).enqueue()
        self.start()
        self.assertEqual(finished(callback).return_value, ["FAILED", "SUCCESSFUL"])
        eventually(self.disque.schedules, "the schedule is set")
        tick = finished(price.get_result(self.disque.run_schedule(self.disque.schedules()[0].name)))
        self.assertEqual((tick.return_value, type(tick.enqueued_at)), (decimal.Decimal("3.5"), datetime.datetime))
        started.assert_called_once_with("default")

    def test_without_a_server(self):
        self.node.kill()
        with capture() as tasks:
            result = price.enqueue(ID, factor=decimal.Decimal(2))
            failure = fail.enqueue()
            self.assertEqual(tasks.calls(price), [{"id": ID, "factor": 2}])
            self.assertRaises(KeyError, tasks.run)
            self.assertEqual((finished(result).return_value, finished(failure).status), (14, "FAILED"))
            self.assertRaises(TypeError, price.enqueue, ID, colour="red")
        with capture(eager=True):
            self.assertEqual(price.enqueue(ID).return_value, decimal.Decimal(7))
