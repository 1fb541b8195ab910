"""Callbacks of releases before 0.14.0, whose members a worker must check."""

import json
from unittest import mock

import disque
from servers import PATIENCE, eventually
from workers import WorkerTest

FORGOTTEN = "D-00000000-" + "A" * 24 + "-0001"


def add_earlier(client, queue, members, *options, only_if_succeeded=True):
    """Add a callback as 0.13.0 did where it could not use AFTER, and return its ID."""
    body = json.dumps({"$after": [["member", id] for id in members], "$body": {}})
    body += " only-if-succeeded" if only_if_succeeded else ""
    return client.command("ADDJOB", queue, body, 0, "KEEP", 600, *options).decode()


class OneNode(WorkerTest):
    def setUp(self):
        super().setUp()
        self.enter(mock.patch("disque._worker._earlier_callbacks.CHUNK", 2))
        self.enter(mock.patch("disque._client._status.UNKNOWN_AFTER", 0.05))
        self.report = self.worker.task(queue="report")(lambda: [each.status().state for each in disque.current_batch()])
        self.members = self.disque.add_many("member", ["{}"] * 3, keep=600)
        self.start()

    def add(self, members, *options, **more):
        return self.report.handle(add_earlier(self.disque, "report", members, *options, **more))

    def assert_waits(self, callback):
        before = self.disque.show(callback.id)["additional-deliveries"]
        eventually(lambda: self.disque.show(callback.id)["additional-deliveries"] > before + 1, "it is put off")

    def test_it_waits_for_its_members_and_their_successors(self):
        callback = self.add([*self.members, FORGOTTEN], only_if_succeeded=False)
        self.disque.ack(self.members[1])
        self.disque.cancel(self.members[2])
        self.assert_waits(callback)
        successor = self.disque.chain(self.members[0], disque.Then("member", "{}", keep=600))
        self.assert_waits(callback)
        self.disque.ack(successor)
        self.assertEqual(callback.result(PATIENCE), ["succeeded", "succeeded", "cancelled", "unknown"])

    def test_the_suffix_asks_for_successes_with_the_marker_too(self):
        good, cancelled, continued = self.members
        self.disque.ack(good)
        self.disque.cancel(cancelled)
        self.disque.nack(self.disque.chain(continued, disque.Then("member", "{}", keep=600)), dead=True)
        for marker in (), ("TASKFORMAT", 1):
            self.assertEqual(self.add([good], *marker).result(PATIENCE), ["succeeded"])
            for members, why in [
                ([good, FORGOTTEN, cancelled], "cancelled"),
                ([good, continued], "dead"),
                ([good, FORGOTTEN], "its outcome is not known"),
            ]:
                callback = self.add(members, *marker)
                self.assertRaises(disque.JobFailed, callback.result, PATIENCE)
                self.assertIn(f"the member {members[-1]} of member has not succeeded: {why}", callback.status().error)

    def test_a_redriven_one_waits_for_the_redrive_of_its_member_and_for_its_successor(self):
        self.disque.ack(*self.members[1:])
        self.disque.nack(self.members[0], dead=True)
        callback = self.add(self.members)
        self.assertRaises(disque.JobFailed, callback.result, PATIENCE)
        self.disque.redrive("report")
        redriven = self.report.handle(self.disque.command("SHOW", callback.id, "GLOBAL", "FOLLOW")[1].decode())
        self.assert_waits(redriven)
        self.disque.redrive("member")
        successor = self.disque.chain(self.disque.fetch("member")[0].id, disque.Then("member", "{}", keep=600))
        self.assert_waits(redriven)
        self.disque.ack(successor)
        self.assertEqual(callback.result(PATIENCE), ["succeeded"] * 3)


class InACluster(WorkerTest):
    def setUp(self):
        self.nodes = self.cluster()
        self.disque, self.worker = self.client(self.nodes[0]), disque.Worker(self.nodes[0].address)

    def test_it_waits_for_a_member_on_another_node_but_not_for_forgotten_ones(self):
        report, elsewhere = self.worker.task(queue="report")(lambda: "ran"), self.client(self.nodes[1])
        member = elsewhere.add("member", "x", replicate=1)
        id = add_earlier(self.disque, "report", [FORGOTTEN, member], only_if_succeeded=False)
        self.start()
        eventually(lambda: self.disque.show(id)["additional-deliveries"] > 0, "it is put off")
        elsewhere.ack(member)
        self.assertEqual(report.handle(id).result(PATIENCE), "ran")
