"""Periodic tasks while versions of an application overlap, and after the server has lost its data."""

from unittest import mock

import disque
from disque import asyncio as aio
from disque._worker._declarations import Declarations
from servers import PATIENCE, eventually
from support import statistic
from workers import WorkerTest

YEARLY = "0 0 1 1 *"


class SchedulesTest(WorkerTest):
    def declare(self, address=None, **texts):
        """A worker with one schedule for each name, whose job has that text."""
        worker = self.package.Worker(address or self.node.address)
        task = worker.task(queue="q")(lambda text: None)
        for name, text in texts.items():
            worker.schedule(task, name=name, cron=YEARLY, args=[text])
        return worker

    def texts(self):
        return {each.name.rpartition(":")[2]: each.body.decode()[9:-2] for each in self.disque.schedules()}

    def lose_data(self):
        self.node.remove()
        self.node = self.server(port=self.node.port)


class Rounds(SchedulesTest):
    """Each test runs the rounds itself, so their order is certain."""

    def started(self, address=None, **texts):
        """Return a function that runs a further round of the worker."""
        declarations = Declarations(self.declare(address, **texts), is_start=True)
        client = self.enter(disque.Disque(address or self.node.address, rounds=1))

        def round():
            client._run(declarations.round(client._core))

        round()
        return round

    def test_with_missed_all_each_tick_gets_a_job_and_they_run_in_order(self):
        worker = disque.Worker(self.node.address)
        worker.schedule(worker.task(queue="q")(lambda: None), cron=YEARLY, missed="all")
        self.disque._run(Declarations(worker, is_start=True).round(self.disque._core))
        ids = [self.disque.run_schedule("disque-task:q") for _ in range(3)]
        self.assertEqual(len(set(ids)), 3)
        for id in ids:
            self.assertEqual([job.id for job in self.disque.fetch("q", count=3, timeout=PATIENCE)], [id])
            self.disque.ack(id)

    def test_missed_all_refuses_a_task_without_a_lease_unless_it_may_overlap(self):
        worker = disque.Worker(self.node.address)
        task = worker.task(queue="q", lease=0)(lambda: None)
        with self.assertRaisesRegex(ValueError, "overlap=True"):
            worker.schedule(task, cron=YEARLY, missed="all")
        worker.schedule(task, cron=YEARLY, missed="all", overlap=True)

    def test_all_missed_ticks_are_refused_at_the_start_if_the_policy_gives_no_lease(self):
        self.disque.set_policy("q", retry=0)
        worker = disque.Worker(self.node.address)
        worker.schedule(worker.task(queue="q")(lambda: None), every=600, missed="all")
        self.assertRaisesRegex(ValueError, "give them a lease", worker.run)

    def test_the_default_backoff_of_a_frequent_schedule_ends_at_a_minute(self):
        worker = disque.Worker(self.node.address)
        task = worker.task(queue="q")(lambda: None)
        cases = [
            (task, {"every": 600}, "1s..1m"),
            (task, {"cron": "*/5 * * * *"}, "1s..1m"),
            (task, {"cron": "30 2 * * *"}, "1s..1h"),
            (task, {"every": 3600}, "1s..1h"),
            (task.using(backoff=(5, 300)), {"every": 600}, "5s..5m"),
        ]
        for number, (scheduled, timing, _) in enumerate(cases):
            worker.schedule(scheduled, name=str(number), **timing)
        self.disque._run(Declarations(worker, is_start=True).round(self.disque._core))
        for number, (_, timing, backoff) in enumerate(cases):
            shown = self.disque.show(self.disque.run_schedule(f"disque-task:q:{number}"))
            self.assertEqual(shown.get("backoff") or shown["default-backoff"], backoff, timing)

    def test_an_old_version_does_not_undo_a_newer_one_that_runs(self):
        old = self.started(kept="1", removed="1")
        new = self.started(kept="2", added="2")
        self.disque.pause_schedule("disque-task:q:added")
        for round in (old, new, self.started(kept="1", removed="1"), self.started(), old, new):
            self.assertEqual(self.texts(), {"added": "2", "kept": "2"})
            round()
        self.assertTrue(self.disque.schedule("disque-task:q:added").paused)

    def test_a_newer_version_keeps_the_schedules_from_a_worker_of_0_13(self):
        self.started(kept="1")
        with disque.Disque(self.node.address, rounds=1) as client:
            self.assertRaises(disque.Loading, client.command, "SHOW", "KEY", "q.schedules", "owner")

    def test_an_edit_is_undone_with_one_command(self):
        round = self.started(kept="1", other="2")
        self.disque.set_schedule("disque-task:q:kept", "q", "{}", every=600)
        self.disque.delete_schedule("disque-task:q:other")
        before = statistic(self.disque, "commandstats", "cmdstat_cron")
        round()
        self.assertEqual(statistic(self.disque, "commandstats", "cmdstat_cron"), before + 1)
        self.assertEqual(self.texts(), {"kept": "1", "other": "2"})

    def test_a_tick_is_the_job_of_a_task(self):
        self.started(kept="1")
        shown = self.disque.show(self.disque.run_schedule("disque-task:q:kept"))
        self.assertEqual([shown[name] for name in ("task-format", "retry", "keep")], [1, 60, 3600])

    def user(self, *rules):
        self.disque.command("ACL", "SETUSER", "worker", "on", ">secret", "+@connection", "+@consume", *rules)
        return f"disque://worker:secret@{self.node.address}"

    def test_a_user_needs_no_permission_to_add_or_inspect_jobs(self):
        self.disque.set_schedule("disque-task:q:removed", "q", "{}", cron=YEARLY)
        self.started(self.user("~q", "~disque-task:q*", "+cron"), kept="1")
        self.assertEqual((self.texts(), self.logged), ({"kept": "1"}, []))

    def test_a_user_without_the_permission_is_refused_once_and_silently_unless_there_are_schedules(self):
        round = self.started(address := self.user("~*"))
        self.disque.command("ACL", "SETUSER", "worker", "+cron")
        round()
        self.assertNotIn(b"cmdstat_cron:calls=1", self.disque.command("INFO", "commandstats"))
        self.assertEqual(self.logged, [])
        self.disque.command("ACL", "SETUSER", "worker", "-cron")
        self.assertRaisesRegex(ValueError, "disque-task:q:kept is refused", self.started, address, kept="1")

    def test_a_refusal_after_the_start_is_logged_once(self):
        round = self.started(self.user("~*", "+cron"), kept="1")
        self.disque.command("ACL", "SETUSER", "worker", "-cron")
        round(), round()
        self.assertEqual(["once a node accepts them" in line for line in self.logged], [True])


class Threads(SchedulesTest):
    def test_a_running_worker_restores_its_schedules(self):
        self.enter(mock.patch("disque._worker._declarations.INTERVAL", 0.05))
        self.worker = self.declare(kept="1")
        stop = self.start()
        eventually(self.texts, "it is set")
        self.lose_data()
        self.addCleanup(stop)
        eventually(lambda: self.texts() == {"kept": "1"}, "it is restored")


class Asyncio(Threads):
    package = aio
