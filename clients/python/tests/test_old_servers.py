"""Servers before 0.14.0, and clusters with a node of Disque 1.0-rc1. A relay makes today's server look like them."""

from unittest import mock

import disque
from disque import asyncio as aio
from relay import Relay
from servers import PATIENCE, eventually
from test_earlier_callbacks import add_earlier
from workers import WorkerTest

WARNING = "the server at {} runs version {}, but this package needs 0.14.0 or later; upgrade the server"
TOO_OLD = b"-ERR A node of the cluster is too old for this option or filter; upgrade all nodes first"
FORGOTTEN = f"D-00000000-{'A' * 24}-0001"


class Relayed(WorkerTest):
    def setUp(self):
        super().setUp()
        self.relay = self.enter(Relay(self.node.port))
        self.enter(mock.patch("disque._connection._version._has_warned", False))


class OldServer(Relayed):
    def warnings(self):
        """Connect twice."""
        with mock.patch("disque._connection._version.log") as log:
            for _ in range(2):
                self.client(self.relay).add("q", "x")
        return [call.args[0] % call.args[1:] for call in log.warning.call_args_list]

    def report_version(self, version):
        self.relay.replacements = {rb"version\r\n\$\d+\r\n.*\r": f"version\r\n${len(version)}\r\n{version}\r".encode()}

    def test_an_older_version_is_reported_once(self):
        self.report_version("0.13.0")
        self.assertEqual(self.warnings(), [WARNING.format(self.relay.address, "0.13.0")])
        self.assertEqual(self.disque.length("q"), 2)

    def test_rc1_is_reported_once(self):
        self.relay.replacements = {rb"\*2\r\n\$5\r\nHELLO\r\n\$1\r\n2": b"*1\r\n$4\r\nQLEN"}
        self.assertEqual(self.warnings(), [WARNING.format(self.relay.address, "1.0-rc1")])

    def test_supported_versions_are_not_reported(self):
        for version in ("0.14.0", "0.100.0", "1.0.0"):
            self.report_version(version)
            self.assertEqual(self.warnings(), [])

    def test_a_refused_option_is_not_dropped(self):
        client, task = self.client(self.relay), disque.Worker(self.relay.address).task(queue="q")(lambda: None)
        id = client.add("other", "x")
        self.relay.replacements = dict.fromkeys([b"\nATTR\r", b"\nDEAD\r"], b"\nWHAT\r")
        self.relay.replacements |= {b"DEDUP": b"DEDUX", b"WITHATTEMPT": b"WITHATTEMPX", b"NOCOUNT": b"NOCOUNX"}
        self.assertRaises(disque.Refused, client.add, "q", "x", attributes={"a": "b"})
        self.assertRaises(disque.Refused, task.enqueue)
        self.assertRaises(disque.Refused, client.fetch, "other")
        self.assertRaises(disque.Refused, client.nack, id, dead=True)
        self.assertRaises(disque.Refused, client.snooze, id)
        self.assertEqual(self.disque.length("q"), 0)


class BesideRc1(Relayed):
    def setUp(self):
        super().setUp()
        self.relay.replacements = {b"GLOBAL": b"GLOBAX", b"-ERR wrong number of arguments for 'show' command": TOO_OLD}
        self.worker = self.package.Worker(self.relay.address)
        self.member = disque.Worker(self.node.address).task(queue="member")(lambda: None)
        self.callback = self.worker.task(queue="callback")(lambda: "ran")

    def end_of(self, handle):
        return self.disque.wait(handle.id, timeout=PATIENCE)[0].reason

    def assert_waits(self, handle):
        eventually(lambda: self.disque.show(handle.id)["additional-deliveries"], "it is put off")
        self.assertEqual(self.disque.show(handle.id)["nacks"], 0)

    def earlier_callback(self, members, **options):
        return self.callback.handle(add_earlier(self.disque, "callback", [each.id for each in members], **options))

    def failed_member(self):
        member = self.member.enqueue()
        self.disque.nack(self.disque.fetch("member")[0].id, dead=True)
        return member

    def test_a_status_is_unsupported(self):
        self.assertRaises(disque.Unsupported, self.callback.enqueue().status)

    def test_a_task_is_retried_and_dead_lettered(self):
        runs = []
        handle = self.worker.task(queue="q", max_attempts=2, backoff=0.01)(lambda: runs.append(1) or 1 / 0).enqueue()
        self.start()
        self.assertEqual((self.end_of(handle), len(runs)), ("dead", 2))

    def test_an_earlier_callback_waits_for_its_members_and_runs(self):
        self.enter(mock.patch("disque._client._status.UNKNOWN_AFTER", 0.05))
        members = [self.failed_member(), self.member.handle(FORGOTTEN), last := self.member.enqueue()]
        handle = self.earlier_callback(members, only_if_succeeded=False)
        self.start()
        self.assert_waits(handle)
        self.disque.ack(last.id)
        self.assertEqual(self.end_of(handle), "acknowledged")

    def test_an_earlier_callback_waits_while_it_cannot_follow_a_failed_member(self):
        handle = self.earlier_callback([self.failed_member()])
        self.start()
        self.assert_waits(handle)
        self.relay.replacements = {}
        self.assertEqual(self.end_of(handle), "dead")


class AsyncioBesideRc1(BesideRc1):
    package = aio
