"""The option `rerun`. tests/clients/interoperation has the test of versions on three nodes."""

import asyncio
import threading

import disque
from disque import asyncio as aio
from servers import PATIENCE, eventually
from support import statistic
from workers import WorkerTest


class Rerun(WorkerTest):
    def add(self, body, **options):
        return self.disque.add("q", body, **{"key": "k", "rerun": True, **options})

    def drain(self):
        bodies = []
        while jobs := self.disque.fetch("q", count=10, timeout=0):
            [job] = jobs
            bodies.append(job.text)
            self.disque.ack(job.id)
        return bodies

    def test_a_change_during_a_run_causes_another_after_it(self):
        started, release, seen = threading.Event(), threading.Event(), []

        @self.worker.task(rerun=True)
        def reindex(version: int):
            started.set()
            release.wait(PATIENCE)
            seen.append(version)

        self.start()
        task = reindex.using(key="shop")
        task.enqueue(1)
        started.wait(PATIENCE)
        replaced, last = task.enqueue(2), asyncio.run(task.aenqueue(3))
        self.assertEqual([replaced.status().state, last.status().state], ["cancelled", "waiting"])
        release.set()
        last.result(PATIENCE)
        self.assertEqual(seen, [1, 3])

    def test_a_burst_causes_two_runs_or_one_with_replace(self):
        for options, bodies in (({}, ["1", "4"]), ({"replace": True}, ["4"])):
            self.assertEqual(len({self.add(body, **options) for body in "1234"}), 4)
            self.assertEqual(self.drain(), bodies)

    def test_a_third_job_follows_while_the_second_runs(self):
        _, second = self.add("1"), self.add("2")
        self.disque.ack(self.disque.fetch("q")[0].id)
        self.assertEqual(self.disque.fetch("q")[0].id, second)
        ids = [self.add(body) for body in "345"]
        self.assertEqual([self.disque.show(id)["key"] for id in ids[::2]], ["k", "disque-rerun:1:k"])
        self.disque.ack(second)
        self.assertEqual(self.drain(), ["3", "5"])

    def test_every_job_has_the_options_and_the_group_of_the_caller(self):
        async def add():
            async with aio.Disque(self.node.address) as client:
                return await client.add("q", "2", key="k", rerun=True, group="g", delay=60, attributes={"a": "b"})

        self.add("1")
        shown = self.disque.show(asyncio.run(add()))
        self.assertEqual([shown["group"], shown["delay"], shown["attributes"]], ["g", 60, ["a", "b"]])

    def test_each_call_is_one_command_also_with_the_longest_key(self):
        self.assertEqual(len({self.add(body, key="é" * 504 + "x") for body in "123"}), 3)
        self.assertEqual(statistic(self.disque, "commandstats", "cmdstat_addjob"), 3)
        self.assertEqual(self.drain(), ["1", "3"])

    def test_a_newer_job_replaces_one_that_keeps_failing(self):
        task = self.worker.task(queue="q", key="k", rerun=True, backoff=3600)(lambda divisor: 1 / divisor)
        failing = task.enqueue(0)
        self.start()
        eventually(lambda: failing.status().state == "retrying", "it has failed")
        self.assertEqual(task.enqueue(2).result(PATIENCE), 0.5)
        self.assertEqual(failing.status().state, "cancelled")

    def test_what_cannot_work_is_refused_before_any_job_is_added(self):
        task = self.worker.task(queue="q", key="k", rerun=True)(lambda: None)
        member = task.handle("D-00000000-000000000000000000000000-0001")
        conflicts = {"window": 60, "prepared": 60, "after": [member.id], "barrier": True, "asynchronous": True}
        refusals = [({name: value}, f"combined with {name}") for name, value in conflicts.items()]
        refusals += [({"key": None}, "needs a key"), ({"key": "é" * 505}, "1009 bytes")]
        for options, text in refusals:
            self.assertRaisesRegex(ValueError, text, self.add, "x", **options)
            self.assertRaisesRegex(ValueError, text, task.using(**options).enqueue)
        self.assertRaisesRegex(ValueError, "lease of 0", self.add, "x", retry=0)
        self.assertRaisesRegex(ValueError, "lease of 0", task.using(lease=0).enqueue)
        self.assertRaisesRegex(ValueError, "combined with after", task.after([member]).enqueue)
        for call in (
            lambda: task.enqueue_many([()]),
            task.successor,
            lambda: self.worker.schedule(task, every=60),
            lambda: self.disque.add_many("q", ["x"], rerun=True),
            lambda: disque.Then("q", "x", key="k", rerun=True),
            lambda: self.disque.set_schedule("s", "q", "x", every=60, key="k", rerun=True),
        ):
            self.assertRaisesRegex(ValueError, "for a single job", call)
        self.assertEqual(statistic(self.disque, "jobs", "registered_jobs"), 0)
        self.assertEqual(len(task.using(key=None, rerun=False).enqueue_many([(), ()])), 2)
