"""Typed tasks, chains and tracing."""

import asyncio
import datetime
import json
import os
import signal
import threading
from unittest import mock

import disque
import disque.opentelemetry
from disque import asyncio as aio
from disque._connection._protocol import Request
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import SpanKind, StatusCode
from servers import PATIENCE, eventually
from workers import WorkerTest

HOUR = datetime.timedelta(hours=1)


class Threads(WorkerTest):
    def test_arguments_and_results(self):
        @self.worker.task
        def echo(first, /, second=2, *rest, self=None, **more):
            return [first, second, rest, self, more, disque.current_job().queue]

        @self.worker.task(queue="sums")
        async def add(a: int, b: int) -> int:
            return a + b

        @self.worker.task
        def nothing():
            pass

        @self.worker.task
        def opaque():
            return {1, 2}

        async def from_a_coroutine():
            return await (await add.aenqueue(1, b=2)).aresult()

        self.start()
        self.assertEqual(echo.enqueue("é").result(), ["é", 2, [], None, {}, "echo"])
        self.assertEqual(echo.enqueue(1, 3, 4, self=5, x=6).result(), [1, 3, [4], 5, {"x": 6}, "echo"])
        self.assertEqual(asyncio.run(from_a_coroutine()), 3)
        self.assertEqual(add.handle(self.disque.add("sums", '{"a": 4, "b": 5}', keep=60)).result(), 9)
        self.assertIsNone(nothing.enqueue().result())
        self.assertRaises(disque.NoResult, opaque.enqueue().result)
        for body in ("text", "[1, 2]", '{"a": 1}', '{"b": 1}', '{"a": 1, "b": 2, "c": 3}'):
            self.assertRaises(disque.JobFailed, self.disque.call, "sums", body)
        self.assertEqual({letter.deliveries for letter in self.disque.dead_letters("sums")}, {1})

    def test_a_task_without_retries_ends_at_its_first_failure(self):
        @self.worker.task(lease=0)
        def divide(a):
            return 1 / a

        self.start()
        self.assertRaisesRegex(disque.JobFailed, "dead", divide.enqueue(0).result, PATIENCE)
        [letter] = self.disque.dead_letters("divide")
        self.assertIn("ZeroDivisionError", letter.last_error)
        self.assertEqual(divide.options["replicate"], 1)

    def test_a_task_without_retries_ends_when_it_is_interrupted(self):
        started, release = threading.Semaphore(0), threading.Event()
        self.addCleanup(release.set)

        async def hang():
            started.release()
            while not release.is_set():
                await asyncio.sleep(0.01)

        limited = self.worker.task(queue="time-limit", lease=0, time_limit=0.05)(hang)
        stopped = self.worker.task(queue="shutdown", lease=0)(hang)
        retried = self.worker.task(queue="retried")(hang)
        handles = {task.queue: task.enqueue() for task in (limited, stopped)}
        retried.enqueue()
        self.worker.grace = 0
        stop = self.start()
        for _ in range(3):
            self.assertTrue(started.acquire(timeout=PATIENCE))
        eventually(lambda: self.has_logged("aborted: time-limit") or self.has_logged("runs on"), "the limit has passed")
        stop()
        for reason, handle in handles.items():
            self.assertRaisesRegex(disque.JobFailed, "dead", handle.result, 0)
            self.assertIn(reason, self.disque.dead_letters(reason)[0].last_error)
        self.assertEqual(self.disque.length("retried"), 1)

    def test_a_task_without_retries_that_arrives_during_a_shutdown_runs(self):
        self.enter(mock.patch("disque._worker._slots.WAIT", PATIENCE))
        self.enter(mock.patch("disque._worker._async_slots.WAIT", PATIENCE))
        self.worker.threads = self.worker.tasks = 1
        task = self.worker.task(queue="q", lease=0)(lambda: 7)
        self.start()
        eventually(lambda: (self.disque.queue("q") or {}).get("blocked"), "GETJOB is open")
        self.worker.stop()
        self.assertEqual(task.enqueue().result(PATIENCE), 7)

    def test_an_acknowledgement_that_is_lost_at_shutdown_is_logged(self):
        patient = {"reply_timeout": 0.2, "rounds": 50}
        self.worker = self.package.Worker(client=lambda: self.package.Disque(self.node.address, **patient))
        self.worker.threads = self.worker.tasks = 1
        self.worker.grace = 0
        frozen = threading.Event()

        @self.worker.task
        def freeze():
            self.node.process.send_signal(signal.SIGSTOP)
            os.waitpid(self.node.process.pid, os.WUNTRACED)
            frozen.set()

        id = freeze.enqueue().id
        stop = self.start()
        self.assertTrue(frozen.wait(PATIENCE))
        stop()
        self.assertEqual(sum(f"job {id} may be delivered again" in line for line in self.logged), 1, self.logged)

    def test_a_task_that_keeps_failing_becomes_a_dead_letter(self):
        @self.worker.task(backoff=datetime.timedelta(milliseconds=1))
        def divide(a):
            return 1 / a

        self.start()
        with self.assertRaises(disque.JobFailed) as failure:
            divide.enqueue(0).result(PATIENCE)
        [letter] = self.disque.dead_letters("divide")
        self.assertEqual((failure.exception.reason, letter.deliveries, json.loads(letter.body)), ("dead", 14, {"a": 0}))
        self.assertIn("return 1 / a", letter.last_error)

    def test_a_busy_task_starves_no_other(self):
        self.worker.threads = self.worker.tasks = 1
        order = []
        busy, rare = (self.worker.task(queue=name)(lambda name=name: order.append(name)) for name in ("busy", "rare"))
        for task in [busy] * 5 + [rare]:
            task.enqueue()
        self.start()
        eventually(lambda: len(order) == 6, "all are done")
        self.assertLess(order.index("rare"), 2)

    def test_a_chain_is_not_broken_by_a_refused_successor(self):
        shipped = threading.Event()

        @self.worker.task
        def ship(order):
            shipped.set()

        @self.worker.task(backoff=0.01, max_deliveries=0)
        def pay(order):
            return ship.successor(order)

        self.worker.on("raw")(lambda job: disque.Then("next", "body", result="paid", priority=3))
        self.disque.set_policy("ship", pause="in")
        self.start()
        handle = pay.enqueue(17)
        eventually(lambda: self.disque.show(handle.id)["nacks"], "the successor is refused")
        self.disque.set_policy("ship", pause="none")
        self.assertIsNone(handle.result(PATIENCE))
        self.assertTrue(shipped.wait(PATIENCE))
        self.assertEqual(self.disque.call("raw", "x"), b"paid")
        [job] = self.disque.fetch("next")
        ids = {self.disque.chain(job.id, disque.Then("last", "x")) for _ in range(2)}
        self.assertEqual((len(ids), self.disque.length("last")), (1, 1))

    def test_spans_link_producer_worker_and_successor(self):
        exporter, provider = InMemorySpanExporter(), TracerProvider()
        provider.add_span_processor(SimpleSpanProcessor(exporter))
        disque.opentelemetry.enable(provider)
        self.addCleanup(disque.opentelemetry.disable)
        last = self.worker.task(queue="last", max_deliveries=1)(lambda: 1 / 0)
        first = self.worker.task(queue="first")(lambda: last.successor())
        self.start()
        with provider.get_tracer("test").start_as_current_span("request"):
            id = first.enqueue().id
        eventually(lambda: len(exporter.get_finished_spans()) == 5, "all spans have ended")
        by_name = {span.name: span for span in exporter.get_finished_spans()}
        spans = [by_name[name] for name in ("request", "send first", "process first", "send last", "process last")]
        self.assertEqual([span.parent.span_id for span in spans[1:]], [span.context.span_id for span in spans[:-1]])
        self.assertEqual([span.kind for span in spans[1:3]], [SpanKind.PRODUCER, SpanKind.CONSUMER])
        self.assertEqual(spans[2].links[0].context.span_id, spans[1].context.span_id)
        self.assertEqual({span.attributes["messaging.message.id"] for span in spans[1:3]}, {id})
        self.assertEqual(spans[4].attributes["error.type"], "ZeroDivisionError")
        self.assertEqual(spans[4].status.status_code, StatusCode.ERROR)
        full = {str(number): "x" for number in range(16)}
        self.disque.add_many("full", ["x"], attributes=full)
        self.assertEqual(self.disque.fetch("full")[0].attributes, full)


class Asyncio(Threads):
    package = aio


class Producers(WorkerTest):
    def test_times_and_cancellation(self):
        task = self.worker.task(queue="q", lease=HOUR)(lambda: None)
        later = task.using(delay=HOUR).enqueue()
        self.assertEqual([self.disque.show(later.id)[name] for name in ("delay", "retry")], [3600, 3600])
        at = datetime.datetime.now(datetime.timezone(-5 * HOUR)) + 48 * HOUR
        self.assertAlmostEqual(self.disque.show(task.using(at=at).enqueue().id)["delay"], 48 * 3600, delta=600)
        self.assertRaises(TimeoutError, later.result, datetime.timedelta(0))
        later.cancel()
        self.assertRaisesRegex(disque.JobFailed, "cancelled", later.result)

    def test_timeout_is_an_option_as_for_add(self):
        plain = self.worker.task(queue="q")(lambda: None)
        slow = self.worker.task(queue="slow", enqueue_timeout=20)(lambda: None)

        def prepare():
            with self.disque.prepared("q", "x", timeout=8):
                pass

        for send, milliseconds in (
            (slow.enqueue, 20_000),
            (plain.using(enqueue_timeout=HOUR).enqueue, 3_600_000),
            (slow.using(enqueue_timeout=None).enqueue, 5000),
            (lambda: asyncio.run(slow.aenqueue()), 20_000),
            (lambda: self.disque.chain(plain.enqueue().id, slow.successor()), 20_000),
            (lambda: self.disque.chain(plain.enqueue().id, disque.Then("q", "x", timeout=7)), 7000),
            (lambda: self.disque.add("q", "x", timeout=HOUR), 3_600_000),
            (prepare, 8000),
        ):
            with mock.patch("disque._core.Request", wraps=Request) as requests:
                send()
            *_, words = (call.args[0] for call in requests.call_args_list if "ADDJOB" in call.args[0])
            self.assertEqual(words[words.index("ADDJOB") + 3], milliseconds)
        self.assertRaises(ValueError, plain.using, enqueue_timeout=-1)
        self.assertRaises(TypeError, plain.using, enqueue_timeout="soon")

    def test_a_task_that_is_sent_to_a_topic_succeeds_without_a_result(self):
        self.disque.bind("topic", "q")
        handle = self.worker.task(queue="topic")(lambda: 1).enqueue()
        self.assertEqual((handle.result(), asyncio.run(handle.aresult()), self.disque.length("q")), (None, None, 1))

    def test_mistakes_are_raised_before_anything_is_added(self):
        task = self.worker.task(queue="q")(lambda value: value)
        self.assertEqual(task(3), 3)
        for arguments in ([], [1, 2], [b"x"], [{1: 2}], [float("nan")]):
            self.assertRaises(TypeError, task.enqueue, *arguments)
        self.assertRaisesRegex(TypeError, "attempts", task.using, attempts=3)
        self.assertRaisesRegex(ValueError, "time zone", task.using, at=datetime.datetime.now())
        self.assertRaises(TypeError, self.worker.task, "name")
        self.assertEqual(self.disque.length("q"), 0)
