"""Why a job waits, and the longest wait of a debounced one."""

import asyncio
from datetime import UTC, datetime, timedelta

import disque
from disque.testing import capture
from servers import PATIENCE, eventually
from workers import WorkerTest


class Why(WorkerTest):
    def setUp(self):
        super().setUp()
        self.task = self.worker.task(queue="q")(lambda: None)

    def test_a_status_has_the_fields_of_the_server(self):
        first, second = self.task.using(group="g").enqueue_many([(), ()])
        callback = self.task.after([first]).enqueue()
        for handle, reason, on in (
            (first, "no-worker", None),
            (second, "group", first.id),
            (callback, "members", first.id),
        ):
            shown = self.disque.command("SHOW", handle.id, "GLOBAL")
            text = shown[shown.index(b"wait-text") + 1].decode()
            self.assertEqual(handle.status().why, disque.WaitReason(reason, on, None, text))

    def test_the_end_of_a_wait_is_a_time(self):
        at = (datetime.now(UTC) + timedelta(hours=1)).replace(microsecond=0)
        why = asyncio.run(self.task.using(at=at).enqueue().astatus()).why
        self.assertEqual((why.reason, why.on), ("delay", None))
        self.assertAlmostEqual(why.until, at, delta=timedelta(seconds=1))

    def test_a_job_that_runs_or_has_ended_has_none(self):
        handle = self.task.enqueue()
        self.disque.fetch("q")
        running = handle.status()
        self.disque.ack(handle.id)
        self.assertEqual(
            [(each.state, each.why) for each in (running, handle.status())], [("running", None), ("succeeded", None)]
        )


class MaxWait(WorkerTest):
    def setUp(self):
        super().setUp()
        self.ran = []
        self.task = self.worker.task(queue="q", key="k", delay=600)(lambda edit: self.ran.append(edit))

    def test_a_job_runs_under_steady_edits(self):
        task = self.task.using(replace=True, max_wait=timedelta(milliseconds=200))
        self.start()
        eventually(lambda: task.enqueue("edit") and self.ran, "an edit has run")

    def test_a_plain_job_takes_it_too(self):
        ids = [self.disque.add("plain", "x", key="k", delay=600, replace=True, max_wait=0.05) for _ in range(2)]
        self.assertEqual(self.disque.fetch("plain", timeout=PATIENCE)[0].id, ids[1])

    def test_it_is_only_for_a_single_job_with_replace(self):
        task = self.task.using(max_wait=60)
        for call in (task.enqueue, task.using(replace=True, prepared=60).enqueue):
            self.assertRaisesRegex(ValueError, "max_wait needs replace", call, "edit")
        replacing = task.using(replace=True)
        self.assertRaisesRegex(ValueError, "a successor cannot", replacing.successor, "edit")
        self.assertRaisesRegex(ValueError, "a periodic task cannot", self.worker.schedule, replacing, args=[1], every=9)
        self.assertRaisesRegex(disque.Refused, "REPLACE", self.disque.add, "plain", "x", key="k", max_wait=60)
        with capture() as tasks:
            self.assertRaisesRegex(ValueError, "max_wait needs replace", task.enqueue, "edit")
            task.using(replace=True).enqueue("edit")
            self.assertEqual(tasks.enqueued[0].options["max_wait"], 60)
