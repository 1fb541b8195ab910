"""Jobs that wait for jobs: the option `after`, callbacks that the server holds, and those that workers must check."""

import asyncio
import re
import unittest
from unittest import mock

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
        self.assertRaisesRegex(disque.Refused, "GROUP", client.add, "q", "x", after=[FORGOTTEN], group="g")


class Callbacks(WorkerTest):
    """No worker serves the members, so each test ends them itself."""

    def setUp(self):
        super().setUp()
        self.member = disque.Worker(self.node.address).task(queue="member")(lambda: None)
        self.report = self.worker.task(max_attempts=1)(report)

    def is_held(self, handle):
        return "after" in self.disque.show(handle.id)

    def assert_polls_until_the_end(self, callback, member):
        eventually(lambda: self.disque.show(callback.id)["additional-deliveries"] > 0, "it is put off")
        self.assertFalse(self.is_held(callback))
        self.assertEqual(self.disque.history(callback.id), [])
        self.disque.ack(member.id)
        self.assertEqual(callback.result(PATIENCE)[1], "succeeded")

    def test_the_server_holds_a_callback_however_it_is_enqueued(self):
        members = self.member.enqueue_many([(), ()])
        task = self.report.after(members, only_if_succeeded=False)
        callbacks = [
            task.enqueue(),
            task.using(lease=0).enqueue(),
            *task.enqueue_many([(), ()]),
            asyncio.run(task.aenqueue()),
            *asyncio.run(task.aenqueue_many([()])),
            task.handle(self.disque.chain(self.disque.add("first", "x"), task.successor())),
        ]
        self.start()
        self.disque.ack(members[0].id)
        held = disque.TaskStatus("delayed", batch=disque.BatchProgress(open=1, succeeded=1, failed=0, unknown=0))
        self.assertEqual({each.status() for each in callbacks}, {held})
        members[1].cancel()
        for callback in callbacks:
            self.assertEqual(callback.result(PATIENCE), [1, "succeeded", "cancelled"])

    def test_a_list_of_successors_fails_with_the_remedy(self):
        def split():
            return [self.member.successor(), self.member.successor()]

        handle = self.worker.task(split).enqueue()
        self.start()
        eventually(lambda: handle.status().state == "failed", "it has failed")
        self.assertIn("a job has one successor", handle.status().error)

    def test_a_callback_has_no_ttl_unless_it_names_one(self):
        task = self.report.after([self.member.using(delay=10 * 86_400).enqueue()])
        callbacks = [task.enqueue(), task.using(ttl=86_400).enqueue()]
        endless, named = (round(self.disque.show(each.id)["ttl"] / 86_400) for each in callbacks)
        self.assertEqual((endless > 10_000, named), (True, 1))

    def test_a_worker_waits_where_the_server_cannot(self):
        self.enter(mock.patch.multiple("disque._client._after", MAX_MEMBERS=2, MAX_MEMBERS_PER_COMMAND=3))
        self.enter(mock.patch("disque._tasks._batches.CHUNK", 2))
        member, forgotten = self.member.enqueue(), self.member.handle(FORGOTTEN)
        task = self.report.after([member, forgotten], only_if_succeeded=False)
        at_the_limit, *callbacks = [
            task.enqueue(),
            task.after([self.member.handle(FORGOTTEN.replace("A", "B"))], only_if_succeeded=False).enqueue(),
            *task.enqueue_many([(), ()]),
            task.using(group="g", attributes={"disque-after": "server"}).enqueue(),
            task.using(attributes={f"a{n}": "b" for n in range(16)}).enqueue(),
            task.using(prepared=60).enqueue(),
        ]
        self.assertEqual([self.is_held(each) for each in (at_the_limit, *callbacks)], [True] + [False] * 6)
        self.assertFalse(self.disque.show(callbacks[3].id).get("attributes"))
        self.assertTrue(self.is_held(task.enqueue()))
        self.disque.enqueue(callbacks[-1].id)
        self.start()
        self.assert_polls_until_the_end(callbacks[-1], member)
        self.assertEqual([each.result(PATIENCE)[1:3] for each in callbacks], [["succeeded", "unknown"]] * 6)

    def test_a_producer_that_may_only_write_is_refused_once(self):
        self.disque.command("ACL", "SETUSER", "web", "on", ">secret", "%W~*", "+@all")
        address, member = f"disque://web:secret@{self.node.address}", self.member.enqueue()
        task = disque.Worker(address).task(report).after([member])
        before = commands(self.disque, "addjob")
        callbacks = [task.enqueue() for _ in range(3)]
        self.assertEqual(commands(self.disque, "addjob") - before, 4)
        with disque.Disque(address) as producer:
            self.assertRaises(disque.AccessDenied, producer.add, "q", "x", after=[member.id])
        self.start()
        self.assert_polls_until_the_end(self.report.handle(callbacks[0].id), member)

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
        for callback, error in [
            (failing, f"the member {cancelled.id} of member has not succeeded: cancelled"),
            (dependent, f"the member {failing.id} of report has not succeeded: dead"),
            (unsure, f"the outcome of the member {FORGOTTEN} of member is not known; its keep time may have passed"),
        ]:
            self.assertRaises(disque.JobFailed, callback.result, PATIENCE)
            status = callback.status()
            text = f"GiveUp: {error}. A callback that must run anyway needs only_if_succeeded=False"
            self.assertEqual((status.state, status.attempt, status.error), ("failed", 1, text))


class AsyncioCallbacks(Callbacks):
    package = aio
    # These add nothing for a second kind of worker.
    test_a_worker_waits_where_the_server_cannot = test_a_producer_that_may_only_write_is_refused_once = None


class InACluster(WorkerTest):
    def setUp(self):
        self.nodes = self.cluster()
        self.disque = self.client(self.nodes[0])
        self.worker = disque.Worker(self.nodes[0].address)
        self.report = self.worker.task(queue="report")(lambda: disque.current_job().additional_deliveries + 1)
        self.forgotten = [self.report.handle(f"D-00000000-{n:024}-0001") for n in range(3)]

    def test_forgotten_members_need_no_long_wait(self):
        callback = self.report.after(self.forgotten, only_if_succeeded=False).enqueue()
        with mock.patch("disque._core.Core.wait", autospec=True, side_effect=disque._core.Core.wait) as wait:
            self.start()
            eventually(lambda: callback.status().is_finished, "it has run")
        timeouts = [call.args[2] for call in wait.call_args_list if call.args[1]]
        self.assertEqual((timeouts, callback.result()), ([0.05], 1))

    def test_a_callback_that_was_released_early_waits_for_a_member_on_another_node(self):
        self.enter(mock.patch("disque._client._status.UNKNOWN_AFTER", 0.05))
        elsewhere = self.client(self.nodes[1])
        member = self.report.handle(elsewhere.add("member", "x", replicate=1))
        callback = self.report.after([self.forgotten[0], member, self.forgotten[1]], only_if_succeeded=False).enqueue()
        self.disque.enqueue(callback.id)
        self.start()
        eventually(lambda: self.disque.show(callback.id)["additional-deliveries"] > 0, "it is put off")
        elsewhere.ack(member.id)
        self.assertGreater(callback.result(PATIENCE), 1)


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
