"""Workflows that are resumed by redriving their failed steps."""

import asyncio
import json
import re
import threading
import urllib.request
from unittest import mock

import disque
from disque import asyncio as aio
from disque._client import _ids
from servers import PATIENCE, eventually, free_port
from support import ServerTest
from workers import WorkerTest

RESULT = "bottom(left(top())right(top()))"


class Diamond(WorkerTest):
    def setUp(self):
        self.http_port = free_port()
        self.server_options = ("--http-port", str(self.http_port), "--http-page", "yes")
        super().setUp()
        self.runs, self.failures = [], 1
        names = ("top", "left", "right", "bottom")
        self.tasks = {name: self.worker.task(queue=name, max_attempts=1)(lambda: self.step()) for name in names}

    def step(self):
        self.runs.append(name := disque.current_job().queue)
        if name == "left" and self.runs.count(name) <= self.failures:
            raise ValueError("a bug")
        return f"{name}({''.join(each.result() for each in disque.current_batch())})"

    def fail_diamond(self, *, only_if_succeeded=True):
        top = self.tasks["top"].enqueue()
        sides = [self.tasks[name].after([top]).enqueue() for name in ("left", "right")]
        bottom = self.tasks["bottom"].after(sides, only_if_succeeded=only_if_succeeded).enqueue()
        self.start()
        self.assert_fails(bottom)
        return sides[0], bottom

    def assert_fails(self, handle):
        self.assertRaises(disque.JobFailed, handle.result, PATIENCE)

    def assert_waits(self, handle):
        self.assertEqual(handle.status().state, "delayed")

    def redrive(self, handle):
        """Do what the dashboard's button does, and return the handle of the new job."""
        action = json.dumps({"order": "queue", "state": "dead", "queue": handle.queue}).encode()
        headers = {"Content-Type": "application/json", "X-Disque-Action": "yes"}
        request = urllib.request.Request(f"http://127.0.0.1:{self.http_port}/api/order", action, headers)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as answer:
            self.assertEqual(json.load(answer)["jobs"], 1)
        return self.tasks[handle.queue].handle(_ids._derive(_ids.of_dead_letter(handle.id), b"move"))


class EitherOrder(Diamond):
    def test_the_member_is_redriven_first(self):
        left, bottom = self.fail_diamond()
        self.redrive(left)
        self.assertEqual(self.redrive(bottom).result(PATIENCE), RESULT)
        self.assertCountEqual(self.runs, ["top", "left", "left", "right", "bottom"])

    def test_the_callback_is_redriven_first(self):
        left, bottom = self.fail_diamond()
        self.assert_waits(bottom := self.redrive(bottom))
        self.redrive(left)
        self.assertEqual(bottom.result(PATIENCE), RESULT)
        self.assertCountEqual(self.runs, ["top", "left", "left", "right", "bottom"])


class AsyncioEitherOrder(EitherOrder):
    package = aio


class OtherCourses(Diamond):
    def test_the_first_handle_of_a_redriven_callback_lists_and_cancels_its_batch(self):
        left, bottom = self.fail_diamond()
        self.disque.pause_for("left", 600)
        self.redrive(bottom)
        again = self.redrive(left)
        [member] = bottom.members(state="open")
        self.assertEqual([member.id, member.handle.id], [_ids.for_server(each.id) for each in (left, again)])
        self.assertTrue(bottom.cancel(batch=True))
        self.assertEqual([each.status().state for each in (left, bottom)], ["cancelled"] * 2)

    def test_a_callback_fails_each_time_that_its_member_fails_again(self):
        self.failures = 5
        left, bottom = self.fail_diamond()
        for _ in range(self.failures):
            self.assert_fails(bottom)
            bottom, left = self.redrive(bottom), self.redrive(left)
        self.assertEqual(bottom.result(PATIENCE), RESULT)

    def test_a_dead_letter_that_is_acknowledged_in_another_queue_is_no_success(self):
        _, bottom = self.fail_diamond()
        self.disque.command("MOVE", "left.dead", "archive")
        self.disque.ack(self.disque.fetch("archive")[0].id)
        self.assert_fails(self.redrive(bottom))
        self.assertNotIn("bottom", self.runs)

    def test_a_plain_callback_runs_without_the_redrive_of_its_member_and_sees_it_if_there_is_one(self):
        left, bottom = self.fail_diamond(only_if_succeeded=False)
        self.assert_fails(bottom := self.redrive(bottom))
        self.redrive(left)
        self.assertEqual(self.redrive(bottom).result(PATIENCE), RESULT)
        self.assertEqual(self.runs.count("bottom"), 3)

    def test_a_member_whose_failure_is_forgotten_is_followed(self):
        left, bottom = self.fail_diamond()
        self.disque.command("QPURGE", "left", "KEYS")
        self.disque.command("QPURGE", "left")
        eventually(lambda: not self.disque.show(left.id), "its outcome is removed")
        self.redrive(left)
        self.assertEqual(self.redrive(bottom).result(PATIENCE), RESULT)


class Handles(ServerTest):
    def setUp(self):
        self.nodes = self.cluster()
        self.disque, self.worker = self.client(self.nodes[1]), disque.Worker(self.nodes[0].address)
        self.task = self.worker.task(queue="q")(lambda: None)

    def fail_next(self, reason):
        self.disque.nack(self.disque.fetch("q", timeout=PATIENCE)[0].id, dead=True, reason=reason)

    def redrive(self):
        eventually(lambda: self.disque.redrive("q"), "the dead letter is redriven")

    def test_a_handle_follows_each_redrive(self):
        handle = self.task.enqueue()
        for number in range(5):
            self.fail_next(f"bug {number}")
            eventually(lambda number=number: handle.status().error == f"bug {number}", "it has failed")
            self.assertRaisesRegex(disque.JobFailed, f"bug {number}", handle.result, PATIENCE)
            self.redrive()
            self.assertEqual(handle.status(), disque.TaskStatus("waiting", why=mock.ANY))
            self.assertRaises(TimeoutError, handle.result, 0.01)
        [job] = self.disque.fetch("q", timeout=PATIENCE)
        threading.Timer(0.05, self.disque.complete, [job.id, "42"]).start()
        self.assertEqual([handle.result(PATIENCE), asyncio.run(handle.aresult())], [42, 42])
        eventually(lambda: handle.status().state == "succeeded", "its node knows")

    def test_it_follows_when_the_earlier_outcomes_are_gone(self):
        handle = self.task.using(keep=0).enqueue()
        for _ in range(3):
            self.fail_next("bug")
            self.redrive()
        eventually(lambda: handle.status().state == "waiting", "it is found")
        self.assertRaises(TimeoutError, handle.result, 0.01)

    def test_only_one_node_is_asked_for_a_forgotten_job(self):
        handle = self.task.handle(_ids.of_dead_letter(self.task.enqueue().id))
        self.assertEqual(handle.status().state, "unknown")
        reports = [self.client(node).command("INFO", "commandstats") for node in self.nodes]
        calls = [re.findall(rb"cmdstat_show:calls=(\d+)", report) for report in reports]
        # The second command would reveal that the user may not read the job.
        self.assertEqual(calls, [[b"2"], [], []])

    def test_it_cancels_the_redriven_job(self):
        for cancel in (lambda handle: handle.cancel(), lambda handle: asyncio.run(handle.acancel())):
            handle = self.task.enqueue()
            self.fail_next("bug")
            self.redrive()
            cancel(handle)
            self.assertRaisesRegex(disque.JobFailed, "cancelled", handle.result, PATIENCE)
