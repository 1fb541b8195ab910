"""`cancel` of a handle, at nodes that have no replica of its job."""

import contextlib
import signal
from unittest import mock

from disque import DisqueError, Worker
from disque._client import _status
from servers import cluster, eventually
from support import ServerTest


class WithoutReplica(ServerTest):
    def setUp(self):
        self.nodes = cluster(3)
        for node in self.nodes:
            self.addCleanup(node.remove)
        self.own, *self.others = (Worker(node.address).task(queue="q", replicate=1)(abs) for node in self.nodes)

    def test_a_job_that_leaves_no_outcome_counts_as_cancelled_once(self):
        for number, other in enumerate(self.others):
            handle = other.using(keep=0).handle(self.own.using(key=f"k{number}", keep=0).enqueue(1).id)
            self.assertTrue(handle.cancel())
            eventually(lambda: self.nodes[0].has_done("q"), "its holder has ended it")
            self.assertFalse(handle.cancel())

    def test_a_job_that_has_succeeded_does_not(self):
        id = self.own.using(key="done", keep=0).enqueue(1).id
        self.client(self.nodes[0]).ack(id)
        self.assertFalse(self.others[0].using(keep=0).handle(id).cancel())

    def test_a_job_that_is_kept_gets_no_look_before_its_cancellation(self):
        handle = self.own.enqueue(1)
        with mock.patch.object(_status, "show", wraps=_status.show) as show:
            self.assertTrue(handle.cancel())
        show.assert_not_called()

    def test_a_silent_holder_does_not_keep_a_cancellation_from_being_sent(self):
        handle = self.own.enqueue(1)
        self.assertEqual(self.others[0].handle(handle.id).status().state, "waiting")
        self.nodes[0].process.send_signal(signal.SIGSTOP)
        with contextlib.suppress(DisqueError):
            self.others[0].using(enqueue_timeout=0.2, keep=0).handle(handle.id).cancel()
        self.nodes[0].process.send_signal(signal.SIGCONT)
        eventually(lambda: handle.status().state == "cancelled", "it is cancelled")
