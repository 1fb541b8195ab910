"""Nested batches, with the same answers from a server and from a capture."""

import asyncio
import contextlib
import unittest
from unittest import mock

import disque
from disque import BatchCounts, BatchProgress
from disque import asyncio as aio
from disque.testing import capture
from servers import PATIENCE, eventually
from workers import WorkerTest

FORGOTTEN = "D-00000000-" + "A" * 24 + "-0001"
PAGES = 4


def counts(**given):
    return dict.fromkeys(["open", "succeeded", "failed", "cancelled", "unknown"], 0) | given


def progress(members, descendants=None):
    return BatchProgress(**members, descendants=BatchCounts(**descendants or members))


class Rules:
    """One task does all steps, one at a time, so that they run in the order in which they were enqueued."""

    def declare(self):
        self.worker.threads = self.worker.tasks = 1
        self.ran, self.actions, self.handles = [], {}, {}
        self.step = self.worker.task(queue="step", max_attempts=1)(lambda name: self.do(name))

    def do(self, name):
        self.ran.append(name)
        return self.actions.get(name, lambda: name)()

    def add(self, *names, **options):
        self.handles |= zip(names, self.step.using(**options).enqueue_many([(name,) for name in names]), strict=True)
        return [self.handles[name] for name in names]

    def split(self, name, **options):
        pages = self.add(*(f"{name}{number}" for number in range(PAGES)), **options)
        return self.step.after(pages).successor(f"merge {name}")

    def start_import(self, documents="abc", **options):
        self.actions |= {name: lambda name=name: self.split(name) for name in documents}
        self.handles["report"] = self.step.after(self.add(*documents), **options).enqueue("report")
        return self.handles["report"]

    def test_an_import_reports_its_progress_and_ends_after_its_last_page(self):
        report, seen = self.start_import(), []
        self.actions["a2"] = lambda: seen.append(report.status())
        self.actions["merge b"] = lambda: [each.result() for each in disque.current_batch()]
        self.finish(report)
        self.assertEqual(
            (seen[0].state, seen[0].batch), ("delayed", progress(counts(open=3), counts(open=13, succeeded=2)))
        )
        self.assertEqual((len(self.ran), self.ran[-1]), (3 * (PAGES + 2) + 1, "report"))
        self.assertEqual(report.status().batch, progress(counts(succeeded=3), counts(succeeded=15)))
        self.assertEqual(report.status().batch.descendants.total, 15)
        members = list(report.members())
        self.assertEqual([each.id for each in members], [self.handles[name].id for name in "abc"])
        self.assertEqual((members[1].handle.queue, members[1].handle.result()), ("step", ["b0", "b1", "b2", "b3"]))

    def test_a_callback_waits_for_a_child_that_is_a_callback(self):
        def split():
            inner = self.step.after(self.add("x", "y")).enqueue("inner")
            return self.step.after([inner, *self.add("z")]).successor("merge")

        self.actions |= {"a": split, "y": lambda: self.split("y")}
        self.finish(report := self.step.after(self.add("a")).enqueue("report"))
        self.assertEqual(self.ran[-5:], ["y3", "merge y", "inner", "merge", "report"])
        self.assertEqual(report.status().batch, progress(counts(succeeded=1), counts(succeeded=9)))

    def test_a_callback_waits_for_the_successors_of_members_that_end_before_the_first(self):
        names = [f"m{number}" for number in range(20)]
        self.actions |= {name: lambda name=name: self.step.successor(f"after {name}") for name in names[1:]}
        self.actions["m0"] = lambda: self.step.successor("m0 again")
        self.finish(self.step.after(self.add(*names)).enqueue("report"))
        self.assertEqual((len(self.ran), self.ran[-1]), (41, "report"))

    def test_a_cancellation_ends_all_descendants_and_the_counts_stay(self):
        report, answers = self.start_import(), []
        self.actions["a2"] = lambda: answers.append(report.cancel(batch=True))
        self.finish(report)
        self.finish(*self.add("last"))
        self.assertEqual((answers, self.ran), ([True], ["a", "b", "c", "a0", "a1", "a2", "last"]))
        self.assertEqual(report.status().state, "cancelled")
        self.assertEqual(report.status().batch, progress(counts(cancelled=3), counts(succeeded=2, cancelled=13)))

    def test_the_parts_of_a_member_that_knows_of_its_cancellation_are_cancelled(self):
        def split():
            report.cancel(batch=True)
            disque.current_job().cancellation.wait(PATIENCE)
            reasons.append(disque.current_job().cancellation.reason)
            # The worker might otherwise fetch a page before it has sent the callback.
            return self.split("a", delay=3600)

        report, reasons = self.start_import("a"), []
        self.actions["a"] = split
        self.finish(report)
        eventually(lambda: "a3" in self.handles and self.handles["a3"].status().is_finished, "the parts have ended")
        self.assertEqual({self.handles[f"a{number}"].status().state for number in range(PAGES)}, {"cancelled"})
        self.assertEqual((reasons, self.ran), (["cancelled"], ["a"]))

    def test_a_failed_page_fails_its_callbacks_and_is_listed(self):
        report = self.start_import("ab")
        self.actions |= {"b1": lambda: 1 / 0, "b2": lambda: self.handles["b3"].cancel()}
        self.finish(report)
        self.assertEqual([name for name in self.ran if name.startswith(("merge", "report"))], ["merge a"])
        status = report.status()
        self.assertEqual(status.state, "failed")
        self.assertIn("has not succeeded", status.error)
        below = counts(succeeded=7, failed=2, cancelled=1)
        self.assertEqual(status.batch, progress(counts(succeeded=1, failed=1), below))
        [document] = report.members(state="failed")
        [page] = document.handle.members(state="failed")
        self.assertEqual((document.id, page.id), (self.handles["b"].id, self.handles["b1"].id))
        self.assertIn("ZeroDivisionError", page.handle.status().error)

    def test_members_are_listed_in_pages_and_by_state(self):
        async def listed(**options):
            return [each.id async for each in report.amembers(**options)]

        self.enterContext(mock.patch("disque._client._members.PAGE", 2))
        members = self.add(*"abcde")
        report = self.step.after([*members, members[0]]).enqueue("report")
        for each in members[1::2]:
            each.cancel()
        ids = [each.id for each in members]
        states = ["open", "cancelled", "open", "cancelled", "open"]
        self.assertEqual([(each.id, each.state) for each in report.members()], list(zip(ids, states, strict=True)))
        self.assertEqual([each.id for each in report.members(state="open")], ids[::2])
        self.assertEqual((asyncio.run(listed()), asyncio.run(listed(state="cancelled"))), (ids, ids[1::2]))
        self.assertEqual([list(each) for each in (report.members(state="failed"), members[0].members())], [[], []])
        self.assertRaisesRegex(ValueError, "one of open, succeeded", report.members, state="dead")
        self.assertRaises(disque.ResultExpired, lambda: list(self.step.handle(FORGOTTEN).members()))

    def test_a_repeat_with_a_new_member_is_refused(self):
        def start(files):
            members = self.step.enqueue_many([(file,) for file in files], keys=list(files))
            return self.step.using(key="run", window=600).after(members).enqueue("report")

        first = start("ab")
        self.assertEqual([start(files).id for files in ("ab", "ba", "a")], [first.id] * 3)
        self.assertRaisesRegex(disque.Refused, "another key", start, "abc")

    def test_a_successor_that_would_close_a_cycle_fails_the_attempt(self):
        [member] = self.add("a")
        report = self.step.after([member], only_if_succeeded=False).enqueue("report")
        self.actions["a"] = lambda: self.step.after([report]).successor("never")
        self.finish(report)
        self.assertEqual((self.ran, member.status().state), (["a", "report"], "failed"))

    def test_a_successor_may_wait_for_its_own_predecessor(self):
        self.actions["a"] = lambda: self.step.after([self.handles["a"]]).successor("next")
        self.finish(self.step.after(self.add("a")).enqueue("report"))
        self.assertEqual(self.ran, ["a", "next", "report"])

    def test_a_callback_waits_for_the_members_of_a_cancelled_one(self):
        late = self.step.after(self.add("a")).enqueue("late")
        inner = self.step.after([late]).enqueue("inner")
        report = self.step.after([inner], only_if_succeeded=False).using(priority=1).enqueue("report")
        inner.cancel()
        self.assertEqual(report.status().state, "delayed")
        self.finish(report)
        self.assertEqual(self.ran, ["a", "late", "report"])

    def test_too_many_members_are_refused_at_the_call(self):
        self.enterContext(mock.patch("disque._client._options.MAX_MEMBERS", 2))
        *members, extra = self.add(*"abc")
        full = self.step.after(members * 2)
        full.enqueue("report")
        for call in (lambda: full.after([extra]), lambda: full.using(after=[extra.id]).successor("report")):
            self.assertRaisesRegex(ValueError, "at most 2 members, not 3: split them", call)

    def test_so_are_too_many_in_all_callbacks_of_one_call(self):
        task = self.step.after(self.step.handle(f"D-00000000-{number:024}-0001") for number in range(1000))
        self.assertRaisesRegex(ValueError, "enqueue fewer at once", task.enqueue_many, [("report",)] * 101)

    def test_a_barrier_waits_only_within_its_queue_whatever_its_process_has_enqueued(self):
        elsewhere = disque.RemoteTask(self.worker._task_producer.blocking(), "other", group="run")
        here = self.worker.task(queue="idle", group="run", delay=600)(lambda: None)
        barrier = self.step.using(group="run", barrier=True)
        for task in elsewhere, here:
            task.enqueue()
            self.step.using(group="run").enqueue("member")
            self.finish(barrier.enqueue("barrier"))
        self.assertEqual(self.ran, ["member", "barrier"] * 2)


class OnAServer(Rules, WorkerTest):
    def setUp(self):
        super().setUp()
        self.stop = None
        self.declare()
        # A worker stops only after its wait for a job.
        for module in ("_slots", "_async_slots"):
            self.enter(mock.patch(f"disque._worker.{module}.WAIT", 0.05))

    def finish(self, handle):
        self.stop = self.stop or self.start()
        eventually(lambda: handle.status().is_finished, "it has ended")


class WithAsyncio(OnAServer):
    package = aio


class InACapture(Rules, unittest.TestCase):
    def setUp(self):
        self.worker = disque.Worker("disque://nowhere.invalid")
        self.tasks = self.enterContext(capture())
        self.declare()

    def finish(self, handle):
        for _ in range(9):
            with contextlib.suppress(disque.GiveUp, disque.Refused, ZeroDivisionError):
                self.tasks.run()
        self.assertTrue(handle.status().is_finished)
