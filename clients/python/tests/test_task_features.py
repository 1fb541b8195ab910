"""Typed tasks: argument types, handles, options, rolling deploys, batches, schedules and tests without a server."""

import asyncio
import collections
import dataclasses
import datetime
import decimal
import enum
import socket
import threading
import time
import typing
import uuid
from unittest import mock

import disque
import pydantic
from disque import asyncio as aio
from disque._client import _ids
from disque.testing import capture
from servers import PATIENCE, eventually
from support import ServerTest, statistic
from workers import WorkerTest

DAY = datetime.timedelta(days=1)
NOWHERE = "disque://nowhere.invalid"


class Colour(enum.Enum):
    RED = "red"


@dataclasses.dataclass
class Line:
    price: decimal.Decimal
    colour: Colour


class Order(pydantic.BaseModel):
    id: uuid.UUID = pydantic.Field(alias="orderId")
    lines: list[Line]


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


class Row(typing.TypedDict):
    count: int


ORDER = Order(orderId=uuid.UUID(int=7), lines=[Line(decimal.Decimal("1.10"), Colour.RED)])


class WithoutAServer(ServerTest):
    def setUp(self):
        self.worker = disque.Worker(NOWHERE)
        self.tasks = self.enter(capture())

    def test_values_arrive_with_their_annotated_types(self):
        @self.worker.task
        def echo(order: "Order", at: datetime.datetime, *ids: uuid.UUID, by: dict[int, Colour] | None = None) -> Order:  # noqa: UP037
            return order

        now = datetime.datetime.now(datetime.UTC)
        handle = echo.enqueue(ORDER, now, ORDER.id, by={1: Colour.RED})
        self.assertEqual(
            self.tasks.calls(echo), [{"order": ORDER, "at": now, "ids": [ORDER.id], "by": {1: Colour.RED}}]
        )
        wire = {"orderId": str(ORDER.id), "lines": [{"price": "1.10", "colour": "red"}]}
        self.assertEqual(self.tasks.enqueued[0]._job.json()["order"], wire)
        self.assertRaises(TimeoutError, handle.result)
        self.tasks.run()
        self.assertEqual(handle.result(), ORDER)

    def test_missing_keys_and_unknown_annotations_are_not_checked(self):
        @self.worker.task
        def loose(number: int, row: Row, rows: list[Row], unknown: Missing, opaque: socket.socket):  # noqa: F821
            pass

        arguments = {"number": 7, "row": {"other": 1}, "rows": [{}], "unknown": 1, "opaque": 2}
        loose.enqueue(**arguments)
        self.assertEqual(self.tasks.calls(loose), [arguments])

    def test_a_value_that_would_not_arrive_is_refused(self):
        @self.worker.task
        def typed(id: uuid.UUID = None, login: Login = None, plain=None):
            pass

        self.assertRaisesRegex(TypeError, "'id' does not fit", typed.enqueue, id="seven")
        self.assertRaisesRegex(TypeError, "asterisks", typed.enqueue, login=Login(password="secret"))
        self.assertRaisesRegex(TypeError, "must be JSON, or be annotated", typed.enqueue, plain=ORDER.id)

    def test_chains_batches_and_errors(self):
        total = self.worker.task(queue="total")(lambda: sum(each.result() for each in disque.current_batch()))
        invert = self.worker.task(queue="invert")(lambda n: 1 / n)
        first = self.worker.task(queue="first")(lambda: invert.using(delay=60).successor(0))
        callback = total.after([invert.enqueue(1), invert.enqueue(2)]).enqueue()
        first.enqueue()
        self.assertRaises(ZeroDivisionError, self.tasks.run)
        self.assertEqual((callback.result(), self.tasks.enqueued[-1].options["delay"]), (1.5, 60))
        self.assertRaisesRegex(disque.JobFailed, "ZeroDivisionError", invert.handle(self.tasks.enqueued[-1].id).result)

    def test_eager_tasks_run_at_once_also_in_an_event_loop(self):
        @self.worker.task
        async def double(n: int):
            return 2 * n

        async def main():
            return [double.enqueue(1).result(), await (await double.aenqueue(2)).aresult()]

        with capture(eager=True):
            self.assertEqual(asyncio.run(main()), [2, 4])

    def test_options_that_mislead_are_refused_with_the_right_names(self):
        task = self.worker.task(queue=str(uuid.uuid4()))(lambda: None)
        for declare in (task.using, lambda **options: self.worker.task(queue="other", **options)(lambda: None)):
            self.assertRaisesRegex(TypeError, "time_limit.*enqueue_timeout", declare, timeout=30)
            self.assertRaisesRegex(TypeError, "max_attempts.*lease", declare, retry=3)
        task.using(lease=3, enqueue_timeout=30, max_attempts=2).enqueue()
        self.assertEqual(self.tasks.enqueued[0].options, {"retry": 3, "timeout": 30, "max_deliveries": 2, "keep": 3600})
        self.assertRaisesRegex(TypeError, "same option", task.using, max_attempts=3, max_deliveries=3)


class Producers(WorkerTest):
    def test_defaults_give_way_to_the_task_and_to_its_queue(self):
        def settings(id):
            shown = self.disque.show(id)  # A job without a TTL shows one of decades.
            return None if shown["ttl"] > 2**30 else round(shown["ttl"] / 86_400), shown["retry"]

        task, limited, brief = (self.worker.task(queue=queue)(lambda: None) for queue in ("q", "limited", "brief"))
        self.disque.set_policy("limited", ttl="2d", retry=7)
        self.disque.set_policy("brief", ttl=90)
        variants = [task, task.using(delay=40 * DAY), task.using(ttl=3 * DAY), task.using(ttl=None, lease=None)]
        variants += [task.using(ttl=50), limited, brief]
        expected = [(None, 60), (None, 60), (3, 60), (None, 300), (0, 5), (2, 7), (0, 9)]
        self.assertEqual([settings(each.enqueue().id) for each in variants], expected)
        successors = [self.disque.chain(task.enqueue().id, each.successor()) for each in variants]
        self.assertEqual([settings(id) for id in successors], expected)

    def test_a_handle_has_the_id_of_its_job_as_the_server_writes_it(self):
        task = self.worker.task(queue="q")(lambda: None)
        ids = [task.enqueue().id for _ in range(30)]
        self.assertEqual([job.id for job in self.disque.fetch("q", count=30)], ids)
        self.assertRegex("".join(ids), r"^[\w-]+$")  # They are safe in a URL.
        self.assertEqual(task.handle(old := "D-00000000-" + "/+" * 12 + "-0001").id, old)
        self.assertEqual(task.handle("no/such id").status().state, "unknown")

    def test_a_handle_shows_an_error_that_the_server_has_shortened(self):
        handle = self.worker.task(queue="q")(lambda: None).enqueue()
        self.disque.fetch("q")
        self.disque.nack(handle.id, dead=True, reason="ValueError: x\n[shortened at maxmemory]")
        self.assertRaisesRegex(disque.JobFailed, r"\(ValueError: x\)$", handle.result, PATIENCE)

    def test_a_prepared_job_waits_for_its_commit(self):
        task = self.worker.task(queue="q")(lambda: None)
        ids = [self.disque.add("q", "x", prepared=DAY / 24), task.using(prepared=3600).enqueue().id]
        self.assertEqual([self.disque.length("q"), self.disque.enqueue(*ids), self.disque.length("q")], [0, 2, 2])
        self.assertRaisesRegex(TypeError, "^a job has no option 'prepare'", self.disque.add, "q", "x", prepare=1)

    def test_a_timeout_is_not_followed_by_a_poll(self):
        self.disque.fetch("q", timeout=0.01)
        self.assertEqual(statistic(self.disque, "commandstats", "cmdstat_getjob"), 1)

    def test_a_large_reply_survives_a_busy_event_loop(self):
        self.disque.add("q", bytes(3_000_000))

        async def main():
            async with aio.Disque(self.node.address, reply_timeout=0.2) as client:
                await client.length("q")
                fetching = asyncio.create_task(client.fetch("q", timeout=0))
                while not fetching.done():
                    await asyncio.sleep(0)
                    time.sleep(0.03)
                return fetching.result()

        self.assertEqual([len(job.body) for job in asyncio.run(main())], [3_000_000])


class Cluster(WorkerTest):
    def test_a_handle_follows_its_job_from_another_node(self):
        nodes = self.cluster()
        self.worker, release = disque.Worker(nodes[0].address), threading.Event()

        @self.worker.task(queue="q", backoff=600, max_attempts=2)
        def work():
            disque.current_job().progress("half")
            release.wait()
            raise KeyError("k")

        client, remote = self.client(nodes[1]), disque.Worker(nodes[1].address).task(queue="q")(lambda: None)
        handle = remote.handle(work.using(delay=600, replicate=1).enqueue().id)
        self.assertEqual(handle.status(), disque.TaskStatus("delayed", why=mock.ANY))
        self.client(nodes[0]).enqueue(handle.id)
        self.assertEqual(handle.status().state, "waiting")
        self.start()
        self.addCleanup(release.set)
        eventually(lambda: handle.status().progress == "half", "the progress is shown")
        self.assertEqual(handle.status().state, "running")
        release.set()
        eventually(lambda: handle.status().state == "retrying", "it has failed once")
        self.assertRegex(handle.status().error, "^KeyError: 'k'\n")
        self.client(nodes[0]).enqueue(handle.id)
        with self.assertRaisesRegex(disque.JobFailed, "dead .KeyError: 'k'") as failure:
            handle.result(PATIENCE)
        self.assertIn("in work", failure.exception.error)
        self.assertEqual(asyncio.run(handle.astatus()).state, "failed")

        expired = remote.handle(_ids.of_dead_letter(client.add("other", "x")))
        for timeout in (0, PATIENCE):
            self.assertRaises(disque.ResultExpired, expired.result, timeout)


class Threads(WorkerTest):
    def put_off(self, handle):
        return self.disque.show(handle.id).get("additional-deliveries", 0)

    def test_a_snooze_is_neither_an_attempt_nor_a_failure(self):
        seen = []

        @self.worker.task
        def task():
            job = disque.current_job()
            seen.append((job.attempt, job.failures, task.handle(job.id).status().attempt))
            if len(seen) < 4:
                raise (disque.TryAgain if len(seen) == 2 else disque.Snooze)(delay=0)

        self.start()
        task.enqueue().result(PATIENCE)
        self.assertEqual(seen, [(1, 0, 1), (1, 0, 1), (2, 1, 2), (2, 1, 2)])

    def test_code_that_reads_the_attempt_and_snoozes_again_gets_one_error(self):
        def declare(name, snoozes, *, reads_attempt):
            @self.worker.task(queue=f"{name}-{type(self).__name__}")
            def task():
                job = disque.current_job()
                if (not reads_attempt or job.attempt == 1) and job.additional_deliveries < snoozes:
                    raise disque.Snooze(delay=0)

            return task

        tasks = [declare("once", 1, reads_attempt=True), declare("polls", 3, reads_attempt=False)]
        tasks.append(stuck := declare("stuck", 3, reads_attempt=True))
        self.start()
        for task in tasks:
            task.enqueue().result(PATIENCE)
        [error] = [line for line in self.logged if "job.attempt" in line]
        self.assertRegex(error, f"of {stuck.queue} is snoozed again at attempt 1.*test job.additional_deliveries")

    def test_a_task_sees_the_id_of_its_handle(self):
        task = self.worker.task(queue="q")(lambda: disque.current_job().id)
        self.start()
        handles = [task.enqueue() for _ in range(20)]
        self.assertEqual([handle.result(PATIENCE) for handle in handles], [handle.id for handle in handles])

    def test_busy_tasks_take_equal_turns(self):
        # On a loaded machine any job can be long, which would postpone its task's turn.
        self.enter(mock.patch("disque._worker._shares.LONG_JOB", 3600))
        self.worker.threads = self.worker.tasks = 1
        order = []
        tasks = [self.worker.task(queue=str(n))(lambda n=n: order.append(n)) for n in range(40)]
        for _ in range(10):
            tasks[0].enqueue(), tasks[1].enqueue()
        self.start()
        eventually(lambda: len(order) == 20, "all are done")
        self.assertEqual(order, [0, 1] * 10)

    def test_options_hold_for_the_jobs_of_other_producers(self):
        runs = collections.Counter()

        @self.worker.task(queue="q", max_attempts=2, backoff="10ms..20ms")
        def fail(name):
            runs[name] += 1
            raise KeyError

        foreign = self.package.Worker(self.node.address).task(queue="q")(lambda name: None)
        handles = [foreign.enqueue("typed"), fail.handle(self.disque.add("q", '{"name": "raw"}'))]
        handles += [fail.using(max_attempts=n).enqueue(f"own {n}") for n in (3, 5)]
        self.start()
        for handle in handles:
            self.assertRaises(disque.JobFailed, handle.result, PATIENCE)
        self.assertEqual(runs, {"typed": 2, "raw": 2, "own 3": 3, "own 5": 5})

    def test_lease_and_backoff_hold_for_a_raw_job(self):
        release = threading.Event()
        self.worker.task(queue="q", lease=25, backoff=DAY / 4)(lambda: release.wait() / 0)
        id = self.disque.add("q", "{}")
        self.start()
        self.addCleanup(release.set)
        eventually(lambda: self.disque.show(id)["next-requeue-within"] <= 25_000, "the lease is the task's")
        release.set()
        eventually(lambda: self.disque.show(id)["next-requeue-within"] > 3_600_000, "the delay is the task's")

    def test_an_unknown_argument_waits_for_a_newer_worker_for_a_bounded_time(self):
        self.enter(mock.patch("disque._tasks._rules.DEPLOY_PAUSES", (0.01, 0.01)))
        newer = self.package.Worker(self.node.address)
        self.worker.task(queue="q")(lambda: "old")
        task = newer.task(queue="q", max_attempts=1)(lambda colour=None: colour)
        handle = task.enqueue("red")
        older, stop = self.worker, self.start()
        eventually(lambda: self.put_off(handle) > 7, "it has been left several times")
        stop()
        self.worker = newer
        stop = self.start()
        self.assertEqual(handle.result(PATIENCE), "red")
        stop()
        self.worker, older.deploy_window = older, 1
        self.start()
        self.assertRaisesRegex(disque.JobFailed, "unexpected argument 'colour'", task.enqueue("red").result, PATIENCE)

    def test_a_worker_that_may_only_consume_also_waits_for_a_newer_one(self):
        self.enter(mock.patch("disque._tasks._rules.DEPLOY_PAUSES", (0.01, 0.01)))
        self.disque.command("ACL", "SETUSER", "worker", "on", ">secret", "~*", "+@consume", "+@connection")
        handle = self.worker.task(queue="q", max_attempts=1)(lambda colour: None).enqueue("red")
        self.worker = self.package.Worker(f"disque://worker:secret@{self.node.address}", deploy_window=0.03)
        self.worker.task(queue="q")(lambda: None)
        self.start()
        self.assertRaisesRegex(disque.JobFailed, "GiveUp: .*unexpected argument", handle.result, PATIENCE)
        self.assertGreater(statistic(self.disque, "commandstats", "cmdstat_nack"), 3)

    def test_a_job_that_arrives_during_a_stop_returns_with_only_the_permission_to_consume(self):
        self.disque.command("ACL", "SETUSER", "worker", "on", ">secret", "~*", "+@consume", "+@connection")
        for module in ("_slots", "_async_slots"):
            self.enter(mock.patch(f"disque._worker.{module}.WAIT", PATIENCE))
        self.worker = self.package.Worker(f"disque://worker:secret@{self.node.address}")
        self.worker.threads = self.worker.tasks = 1
        self.worker.on("q")(lambda job: None)
        self.start()
        eventually(lambda: statistic(self.disque, "clients", "blocked_clients"), "it waits for a job")
        self.worker.stop()
        id = self.disque.add("q", "x", max_deliveries=1)
        eventually(lambda: self.disque.show(id)["state"] == "queued", "the job is back")
        self.assertEqual(self.disque.show(id)["nacks"], 0)

    def test_a_task_that_has_used_up_its_attempts_is_dead_lettered_for_that_reason(self):
        task = self.worker.task(queue="q", max_attempts=2)(lambda: 1 / 0)
        self.start()
        self.assertRaisesRegex(disque.JobFailed, "ZeroDivisionError", task.enqueue().result, PATIENCE)
        [letter] = self.disque.dead_letters("q")
        self.assertEqual((letter.reason, letter.deliveries), ("max-deliveries", 2))

    def test_a_successor_waits_for_room_and_its_refusal_is_no_failure(self):
        runs = []
        self.worker.on("q")(lambda job: runs.append(job.failures) or disque.Then("full", "x"))
        self.disque.set_policy("full", max_length=1)
        blocker = self.disque.add("full", "x")
        first = self.disque.add("q", "x", max_deliveries=1, keep=60)
        self.start()
        eventually(lambda: self.has_logged("room for its successor"), "it is refused")
        self.disque.cancel(blocker)
        self.assertEqual((self.disque.wait(first, timeout=PATIENCE)[0].reason, runs), ("acknowledged", [0]))
        self.enter(mock.patch.multiple("disque._worker._delivery", SHORTAGE_PATIENCE=0, SHORTAGE_PAUSE=0.01))
        self.disque.add("q", "x", max_deliveries=1)
        eventually(lambda: runs[:3] == [0, 0, 0], "it runs again")

    def test_a_long_task_without_a_time_limit_is_logged(self):
        self.enter(mock.patch("disque._worker._process.LONG_RUN", 0))
        release = threading.Event()
        handle = self.worker.task(queue="q")(lambda: release.wait()).enqueue()
        self.start()
        self.addCleanup(release.set)
        eventually(lambda: self.has_logged(f"job {handle.id} of q has run for"), "it is logged")

    def test_a_callback_runs_after_its_batch(self):
        release = threading.Event()
        quick = self.worker.task(queue="quick", max_attempts=1)(lambda n: 1 / n)
        slow = self.worker.task(queue="slow")(lambda: release.wait())

        @self.worker.task(max_attempts=1)
        def finish(label):
            return [label, *(each.status().state for each in disque.current_batch())]

        batch = [slow.enqueue(), quick.enqueue(0), quick.enqueue(1), quick.handle("D-00000000-" + "A" * 24 + "-0001")]
        callback = finish.after(batch, only_if_succeeded=False).enqueue("done")
        self.start()
        self.addCleanup(release.set)
        batch[2].result(PATIENCE)
        self.assertEqual(callback.status().state, "delayed")
        release.set()
        self.assertEqual(callback.result(PATIENCE), ["done", "succeeded", "failed", "succeeded", "unknown"])
        self.assertEqual(finish.after([]).enqueue("empty").result(PATIENCE), ["empty"])

    def test_schedules_follow_the_code(self):
        ticks = []

        @self.worker.task(max_attempts=1)
        def tick(colour: Colour):
            ticks.append(colour)

        self.worker.schedule(tick, cron="0 0 1 1 *", args=[Colour.RED])
        self.assertRaisesRegex(ValueError, "name=", self.worker.schedule, tick, every=5, args=[Colour.RED])
        self.assertRaises(TypeError, self.worker.schedule, tick, every=5, name="no arguments")
        for name, queue in [("disque-task:tick:old", "tick"), ("disque-task:other", "other"), ("manual", "tick")]:
            self.disque.set_schedule(name, queue, "{}", cron="0 0 1 1 *")
        self.start()
        names = {"disque-task:tick", "disque-task:other", "manual"}
        eventually(lambda: {each.name for each in self.disque.schedules()} == names, "they are set")
        self.assertEqual(self.disque.schedule("disque-task:tick").options["max-deliveries"], 1)
        tick.handle(self.disque.run_schedule("disque-task:tick")).result(PATIENCE)
        self.assertEqual(ticks, [Colour.RED])

    def test_a_refused_schedule_stops_the_worker(self):
        self.worker.schedule(self.worker.task(queue="q")(lambda: None), cron="soon")
        with self.assertRaisesRegex(ValueError, "disque-task:q is refused"):
            asyncio.run(self.worker.run()) if self.package is aio else self.worker.run()


class Asyncio(Threads):
    package = aio

    def test_only_plain_functions_that_can_start_are_fetched(self):
        self.worker.threads, started, release = 40, threading.Semaphore(0), threading.Event()
        plain = self.worker.task(queue="plain")(lambda: (started.release(), release.wait()))

        @self.worker.task
        async def coroutine():
            return await asyncio.to_thread(lambda: "the default executor is free")

        for _ in range(60):
            plain.enqueue()
        self.start()
        self.addCleanup(release.set)
        self.assertTrue(all(started.acquire(timeout=PATIENCE) for _ in range(40)))
        self.assertEqual(coroutine.enqueue().result(PATIENCE), "the default executor is free")
        self.assertEqual(self.disque.length("plain"), 20)
