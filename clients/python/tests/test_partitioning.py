"""What a task meets when it becomes partitioned: its policy, permissions, traces and tests."""

import asyncio
import threading
import unittest
import uuid

import disque
import disque.opentelemetry
from disque import asyncio as aio
from disque.testing import capture
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from servers import PATIENCE, eventually, free_port
from workers import WorkerTest


def partition():
    return disque.current_job().partition


class WithoutServer(unittest.TestCase):
    def test_a_uuid_is_a_key(self):
        sync, key = disque.Worker().task(queue="sync", partitioned=True)(partition), uuid.uuid4()
        self.assertEqual(sync.using(partition=key).queue, f"sync/{key}")

    def test_a_pause_does_not_leave_a_capture(self):
        client = disque.Disque(f"127.0.0.1:{free_port()}", rounds=1)
        sync = disque.Worker().task(queue="sync", partitioned=True)(lambda: client.pause_for("sync/a", 60))
        with capture(eager=True):
            self.assertIsNone(sync.using(partition="a").enqueue().result())
            self.assertRaisesRegex(ValueError, "no duration", client.pause_for, "sync/a", -1)
        self.assertRaises(disque.Unreachable, client.pause_for, "sync/a", 60)

    def test_the_advice_for_a_star_says_that_django_has_no_partitions(self):
        with self.assertRaisesRegex(ValueError, "Django's tasks have no partitions"):
            disque.Worker().on("sync/*")(print)


class Threads(WorkerTest):
    def task(self, function, queue="sync", **options):
        return self.worker.task(queue=queue, partitioned=True, **options)(function)

    def test_a_retry_after_of_0_uses_up_no_attempt(self):
        def run():
            if (job := disque.current_job()).additional_deliveries == 0:
                self.disque.pause_for(job.queue, 0)
                raise disque.Snooze(delay=0)
            return job.failures

        handle = self.task(run).using(partition="a").enqueue()
        self.start()
        self.assertEqual(handle.result(PATIENCE), 0)

    def test_a_successor_of_a_job_without_a_partition_is_told_what_to_do(self):
        last = self.task(partition, "last")
        first = self.task(lambda: last.using(partition=partition()).successor(), max_attempts=1)
        handle = first.enqueue()
        self.start()
        self.assertRaises(disque.JobFailed, handle.result, PATIENCE)
        self.assertIn("A job in a task's own queue has no partition", handle.status().error)

    def test_spans_name_the_task_and_have_the_key_as_an_attribute(self):
        exporter, provider = InMemorySpanExporter(), TracerProvider()
        provider.add_span_processor(SimpleSpanProcessor(exporter))
        disque.opentelemetry.enable(provider)
        self.addCleanup(disque.opentelemetry.disable)
        last = self.task(partition, "last").using(partition="ü/x")
        self.task(lambda: last.successor()).using(partition="ü/x").enqueue_many([()])
        self.disque.add("other/a", "")
        self.start()
        eventually(lambda: len(exporter.get_finished_spans()) == 5, "all spans have ended")
        spans = {span.name: span.attributes for span in exporter.get_finished_spans()}
        keys = {name: about.get("messaging.destination.partition.id") for name, about in spans.items()}
        names = ["send sync", "process sync", "send last", "process last"]
        self.assertEqual(keys, {**dict.fromkeys(names, "ü/x"), "send other/a": None})
        self.assertEqual(spans["process last"]["messaging.destination.name"], last.queue)

    def test_a_refused_fetch_names_the_rules_that_it_needs(self):
        for rules in ("~sync", "~sync/*"):
            user = ["reset", "on", ">pw", rules, "+@connection", "+@consume"]
            self.disque.command("ACL", "SETUSER", "shop", *user)
            self.worker = self.package.Worker(f"disque://shop:pw@{self.node.address}")
            self.task(partition)
            with self.assertRaises(disque.AccessDenied) as caught:
                asyncio.run(self.worker.run()) if self.package is aio else self.worker.run()
            self.assertEqual(caught.exception.code, "NOPERM")
            self.assertTrue(str(caught.exception).endswith("ACL user needs ~sync/* ~sync"), caught.exception)

    def test_with_fair_a_new_customer_gets_one_of_the_next_slots(self):
        self.disque.set_policy("sync/*", fair=True, rate="1000/s")
        self.worker = self.package.Worker(self.node.address, **{"tasks" if self.package is aio else "threads": 1})
        order, done = [], threading.Event()

        def run():
            order.append(partition())
            if len(order) == 5:
                sync.using(partition="new").enqueue()
            if partition() == "new":
                done.set()

        sync = self.task(run)
        for key in "abc":
            sync.using(partition=key).enqueue_many([()] * 100)
        self.start()
        self.assertTrue(done.wait(PATIENCE))
        self.assertLess(order.index("new"), 10)


class Asyncio(Threads):
    package = aio
