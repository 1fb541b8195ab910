"""Jobs that wait for jobs: the option `after`, and the callbacks that the server holds. test_batches.py nests them."""

import asyncio
import re
import unittest

import disque
from disque import asyncio as aio
from disque.testing import capture
from servers import PATIENCE, eventually
from support import ServerTest
from workers import WorkerTest

FORGOTTEN = "D-00000000-" + "A" * 24 + "-0001"


def commands(client, name):
    """How often the server has received a command, whether it has accepted it or not."""
    line = re.search(rf"^cmdstat_{name}:.*", client.command("INFO", "commandstats").decode(), re.M)
    return sum(map(int, re.findall(r"(?:\bcalls|rejected_calls)=(\d+)", line[0]))) if line else 0


def report():
    return [disque.current_job().attempt, *(each.status().state for each in disque.current_batch())]


class PlainJobs(ServerTest):
    def test_every_way_to_add_a_job_takes_after(self):
        node = self.server()
        client = self.client(node)
        member, parent = client.add_many("members", ["a", "b"])

        async def add():
            async with aio.Disque(node.address) as other:
                return await other.add("q", "x", after=(member,))

        ids = [
            client.add("q", "x", after=[member], attributes={"a": "b"}),
            *client.add_many("q", ["x"], after={member}),
            client.chain(parent, disque.Then("q", "x", after=[member])),
            asyncio.run(add()),
        ]
        self.assertEqual([client.show(id)["after"] for id in ids], [[member]] * 4)
        self.assertEqual(client.show(ids[0])["attributes"], ["a", "b"])
        unhindered = client.add("q", "x", after=[])
        self.assertEqual([job.id for job in client.fetch("q", count=9)], [unhindered])
        client.ack(member)
        eventually(lambda: client.length("q") == 4, "they are queued")

    def test_mistakes_and_refusals_are_raised(self):
        client = self.client(self.server())
        for wrong in (FORGOTTEN, iter([FORGOTTEN]), [1]):
            self.assertRaisesRegex(TypeError, "list of job IDs", client.add, "q", "x", after=wrong)
        self.assertRaises(disque.BadJobId, client.add, "q", "x", after=["seven"])
        self.assertRaisesRegex(ValueError, "needs the option after", client.add, "q", "x", if_succeeded=True)

    def test_with_if_succeeded_a_failure_dead_letters_the_job(self):
        client = self.client(self.server())
        member = client.add("members", "a", keep=600)
        id = client.add("q", "x", after=[member], if_succeeded=True, keep=600)
        client.cancel(member)
        self.assertEqual(client.wait(id, timeout=PATIENCE)[0].reason, "dead")

    def test_a_fetch_gives_up_a_callback_whose_batch_has_failed(self):
        client = self.client(self.server())
        client.command("DECLARE", "q", "FAILUREHOOK")
        task, member = disque.RemoteTask(client, "q"), disque.RemoteTask(client, "member").enqueue()
        callback = task.after([member]).enqueue()
        member.cancel()
        eventually(lambda: client.length("q") == 1, "the server leaves it to a worker")
        other = task.enqueue()
        self.assertEqual([(job.id, job.body) for job in client.fetch("q", timeout=0)], [(other.id, b"{}")])
        self.assertRaisesRegex(disque.JobFailed, "has not succeeded: cancelled", callback.result, PATIENCE)


class Callbacks(WorkerTest):
    """No worker serves the members, so each test ends them itself."""

    def setUp(self):
        super().setUp()
        self.member = disque.Worker(self.node.address).task(queue="member")(lambda: None)
        self.report = self.worker.task(max_attempts=1)(report)

    def test_the_server_holds_a_callback_however_it_is_enqueued(self):
        members = self.member.enqueue_many([(), ()])
        task = self.report.after(members, only_if_succeeded=False)
        callbacks = [
            task.enqueue(),
            task.using(lease=0).enqueue(),
            task.using(group="g").enqueue(),
            *task.enqueue_many([(), ()]),
            asyncio.run(task.aenqueue()),
            *asyncio.run(task.aenqueue_many([()])),
            task.handle(self.disque.chain(self.disque.add("first", "x"), task.successor())),
        ]
        self.start()
        self.disque.ack(members[0].id)
        self.assertEqual({(each.status().state, each.status().batch.open) for each in callbacks}, {("delayed", 1)})
        self.assertEqual([self.disque.show(each.id).get("attributes") for each in callbacks], [None] * len(callbacks))
        members[1].cancel()
        for callback in callbacks:
            self.assertEqual(callback.result(PATIENCE), [1, "succeeded", "cancelled"])

    def test_a_callback_has_no_ttl_unless_it_names_one(self):
        task = self.report.after([self.member.using(delay=10 * 86_400).enqueue()])
        callbacks = [task.enqueue(), task.using(ttl=86_400).enqueue()]
        endless, named = (round(self.disque.show(each.id)["ttl"] / 86_400) for each in callbacks)
        self.assertEqual((endless > 10_000, named), (True, 1))

    def test_a_callback_with_a_group_or_a_commit_is_delivered_once_and_its_worker_asks_nothing(self):
        member = self.member.enqueue()
        task = self.worker.task(queue="costly", cost=7)(lambda: disque.current_job().additional_deliveries)
        self.disque.set_policy("costly", cost_rate="1000/s")
        callbacks = [task.using(**each).after([member]).enqueue() for each in ({"group": "g"}, {"prepared": 600})]
        self.assertEqual(
            self.disque.show(callbacks[0].id)["body"], f'{{"$after":[["member","{member.id}"]],"$body":{{}}}}'
        )
        self.disque.enqueue(callbacks[1].id)
        self.start()
        self.report.enqueue().result(PATIENCE)
        self.assertEqual([each.status().state for each in callbacks], ["delayed"] * 2)
        before = commands(self.disque, "waitjob"), commands(self.disque, "show")
        self.disque.ack(member.id)
        eventually(lambda: commands(self.disque, "ackjob") == 4, "both have run")
        self.assertEqual((commands(self.disque, "waitjob"), commands(self.disque, "show")), before)
        self.assertEqual([each.result(PATIENCE) for each in callbacks], [0, 0])
        self.assertEqual(self.disque.limit("costly").cost, 14)

    def test_a_callback_gets_results_that_a_busy_node_would_have_evicted(self):
        *quick, slow = members = self.member.using(keep=0.05).enqueue_many([()] * 5)
        total = self.worker.task(queue="total")(lambda: sum(each.result() for each in disque.current_batch()))
        callback = total.after(members).enqueue()
        for each in quick:
            self.disque.complete(each.id, "1")
        self.disque.command("CONFIG", "SET", "maxmemory", "8mb")
        self.disque.complete(first := self.disque.add("other", "x", keep=600), "1")

        def has_evicted():
            self.disque.ack(*self.disque.add_many("other", ["x"] * 2000, keep=600))
            return not self.disque.show(first)

        eventually(has_evicted, "the node evicts outcomes")
        self.disque.complete(slow.id, "1")
        self.start()
        self.assertEqual(callback.result(PATIENCE), 5)

    def test_a_batch_of_the_largest_size_is_held(self):
        ids = [id for _ in range(10) for id in self.disque.add_many("member", ["{}"] * 10_000)]
        task = self.report.using(enqueue_timeout=PATIENCE).after(map(self.member.handle, ids))
        callback = task.enqueue()
        eventually(lambda: callback.status().batch.open == 100_000, "all are counted")
        self.assertRaisesRegex(ValueError, "at most 100,000 members", task.after, [self.member.handle(FORGOTTEN)])

    def test_a_producer_that_may_only_add_jobs_can_add_a_callback_over_them(self):
        self.disque.command("ACL", "SETUSER", "web", "on", ">secret", "%W~*", "+@all")
        task = disque.Worker(f"disque://web:secret@{self.node.address}").task(report)
        callback = task.after([self.member.enqueue()]).enqueue()
        self.assertEqual(self.report.handle(callback.id).status().batch.open, 1)

    def test_every_kind_of_function_gives_up_a_callback_whose_batch_has_failed(self):
        calls, hooks = [], []

        def chunked(items: list[dict]):
            calls.append(items)

        self.worker.task(queue="single", on_final_failure=lambda *call: hooks.append(call))(lambda: calls.append(1))
        self.worker.task(queue="chunked", chunk=2, on_final_failure=lambda *call: hooks.append(call))(chunked)
        self.worker.on("handler")(calls.append)
        self.disque.command("DECLARE", "handler", "FAILUREHOOK")
        self.start()
        self.report.enqueue().result(PATIENCE)
        member, queues = self.member.enqueue(), ("single", "chunked", "handler", "report")
        callbacks = [disque.RemoteTask(self.disque, queue).after([member]).enqueue() for queue in queues]
        member.cancel()
        eventually(lambda: len(hooks) == 2 and all(each.status().is_finished for each in callbacks), "all have ended")
        # The server itself has dead-lettered the last one.
        [(state, error)] = {(each.status().state, each.status().error) for each in callbacks}
        self.assertEqual((state, member.id in error, calls), ("failed", True, []))
        self.assertEqual([(type(raised), str(raised)) for _, raised in hooks], [(disque.GiveUp, error)] * 2)

    def test_by_default_a_callback_gives_up_and_so_do_its_dependents(self):
        good, cancelled, dead = self.member.enqueue_many([(), (), ()])
        forgotten = self.member.handle(FORGOTTEN)

        def after(*members):
            return self.report.using(max_attempts=5).after(members).enqueue()

        passing, failing, unsure = after(good), after(good, forgotten, cancelled, dead), after(good, forgotten)
        dependent, cleanup = after(passing, failing), self.report.after([failing], only_if_succeeded=False).enqueue()
        self.start()
        self.disque.nack(dead.id, dead=True)
        self.disque.ack(good.id)
        cancelled.cancel()
        self.assertEqual((passing.result(PATIENCE), cleanup.result(PATIENCE)), ([1, "succeeded"], [1, "failed"]))
        for callback, member in (failing, cancelled), (dependent, failing), (unsure, forgotten):
            self.assertRaises(disque.JobFailed, callback.result, PATIENCE)
            self.assertIn(disque._client._ids.for_server(member.id), callback.status().error)


class AsyncioCallbacks(Callbacks):
    package = aio
    # These add nothing for a second kind of worker.
    test_a_batch_of_the_largest_size_is_held = None
    test_a_producer_that_may_only_add_jobs_can_add_a_callback_over_them = None
    test_a_callback_gets_results_that_a_busy_node_would_have_evicted = None


class Captured(unittest.TestCase):
    def setUp(self):
        self.worker = disque.Worker("disque://nowhere.invalid")
        self.report = self.worker.task(report)

    def test_only_if_succeeded(self):
        with capture() as tasks:
            good, bad = self.worker.task(queue="invert")(lambda n: 1 / n).enqueue_many([(1,), (0,)])
            failing = self.report.after([good, bad], only_if_succeeded=True).enqueue()
            passing = self.report.after([good], only_if_succeeded=True).enqueue()
            self.assertRaises(ZeroDivisionError, tasks.run)
            self.assertRaisesRegex(disque.GiveUp, f"{bad.id} of invert has not succeeded: dead", tasks.run)
            tasks.run()
            self.assertEqual((failing.status().state, passing.result()), ("failed", [1, "succeeded"]))

    def test_eager_callbacks_wait_for_the_task_that_enqueues_them(self):
        @self.worker.task
        def first():
            second = self.report.after([first.handle(disque.current_job().id)], only_if_succeeded=True).enqueue()
            return self.report.after([second], only_if_succeeded=True).enqueue().id

        with capture(eager=True):
            self.assertEqual(self.report.handle(first.enqueue().result()).result(), [1, "succeeded"])
