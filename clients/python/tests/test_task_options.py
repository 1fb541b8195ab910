"""Typed tasks: precedence of options, bulk enqueues and prepared tasks."""

import asyncio
import collections
import uuid

import disque
from disque import asyncio as aio
from disque.testing import capture
from servers import PATIENCE, eventually
from support import statistic
from workers import WorkerTest


class Threads(WorkerTest):
    def test_options_win_over_the_policy_and_that_over_the_defaults(self):
        runs = collections.Counter()

        def fail(name):
            runs[name] += 1
            raise KeyError

        self.disque.set_policy("q.*", max_deliveries=8, backoff="1ms..1ms", keep=600)
        plain = self.worker.task(queue="q.plain")(fail)
        stated = self.worker.task(queue="q.stated", max_attempts=5, keep=3600)(fail)
        handles = [plain.enqueue("plain"), stated.enqueue("stated"), plain.using(max_attempts=5).enqueue("using")]
        self.assertEqual([self.disque.show(each.id)["keep"] for each in handles], [600, 3600, 600])
        self.start()
        for handle in handles:
            self.assertRaises(disque.JobFailed, handle.result, PATIENCE)
        self.assertEqual(runs, {"plain": 8, "stated": 5, "using": 5})

    def test_a_job_that_takes_all_its_options_from_the_policy_waits_for_a_newer_worker(self):
        self.disque.set_policy("q", max_deliveries=8, ttl="1h")
        self.worker.task(queue="q")(lambda: None)
        self.package.Worker(self.node.address).task(queue="q")(lambda colour: None).enqueue("red")
        self.start()
        eventually(lambda: self.has_logged("for a newer worker"), "it is left")

    def test_a_task_is_prepared_until_its_commit(self):
        handle = self.worker.task(queue="q", prepared=600)(lambda: None).enqueue()
        self.assertEqual((handle.status().state, handle.status().is_finished), ("prepared", False))
        self.disque.enqueue(handle.id)
        self.assertEqual(handle.status().state, "waiting")

    def test_many_tasks_are_enqueued_at_once_or_not_at_all(self):
        @self.worker.task(priority=3)
        def scale(id: uuid.UUID, factor: int = 2) -> int:
            return id.int * factor

        one, two = uuid.UUID(int=1), uuid.UUID(int=2)
        self.disque.set_policy("scale", retry=9)
        self.assertRaisesRegex(TypeError, "'id' does not fit", scale.enqueue_many, [(one,), ("two",)])
        self.assertRaisesRegex(TypeError, "tuple or a dict", scale.enqueue_many, [one])
        self.assertRaisesRegex(ValueError, "no key", scale.using(key="k").enqueue_many, [(one,)])
        self.assertEqual((scale.enqueue_many([]), self.disque.length("scale")), ([], 0))
        handles = scale.enqueue_many([(one,), {"id": two, "factor": 3}]) + asyncio.run(scale.aenqueue_many([(two, 5)]))
        self.assertEqual(statistic(self.disque, "commandstats", "cmdstat_addjobs"), 2)
        job = self.disque.show(handles[0].id)
        self.assertEqual((job["priority"], job["retry"], job["default-max-deliveries"]), (3, 9, 14))
        self.start()
        self.assertEqual([handle.result(PATIENCE) for handle in handles], [2, 6, 10])
        with capture(eager=True):
            self.assertEqual([handle.result() for handle in scale.enqueue_many([(one,), (two,)])], [2, 4])


class Asyncio(Threads):
    package = aio
