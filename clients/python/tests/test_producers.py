"""Producers under faults: deadlines, silent nodes, lost replies, and nodes that are cut off from their peers."""

import asyncio
import contextlib
import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import celery
import disque
from disque import asyncio as aio
from relay import Relay
from servers import PATIENCE, eventually
from support import ServerTest

#: A reply timeout that no test waits for, so a call that returns has not waited for it either.
NEVER = 100 * PATIENCE


def freeze(*nodes):
    for node in nodes:
        node.process.send_signal(signal.SIGSTOP)
        os.waitpid(node.process.pid, os.WUNTRACED)


class Threads(ServerTest):
    def task(self, address, **options):
        client = disque.Disque(address, reply_timeout=NEVER, connect_timeout=NEVER)
        self.addCleanup(client.close)
        self.worker = disque.Worker(client=lambda: client)
        return self.worker.task(queue="q", **{"enqueue_timeout": PATIENCE, **options})(lambda: None)

    def call(self, target, name):
        """A call that hangs ends once the servers are removed."""
        threads = ThreadPoolExecutor(1)
        self.addCleanup(threads.shutdown, wait=False)
        return threads.submit(getattr(target, name)).result(2 * PATIENCE)

    def enqueue(self, task):
        return self.call(task, "enqueue")

    def test_a_frozen_cluster_fails_a_call_at_its_deadline_and_the_next_ones_without_trying(self):
        nodes = self.cluster()
        task = self.task(nodes[0].address)
        handle, hasty = self.enqueue(task), task.using(enqueue_timeout=0.1)
        freeze(*nodes)
        self.assertRaises(disque.ReplyLost, self.enqueue, hasty)
        for target, name in ((task.using(enqueue_timeout=NEVER), "enqueue"), (handle, "status"), (handle, "cancel")):
            self.assertRaisesRegex(disque.Unreachable, "not answered lately", self.call, target, name)
        nodes[2].process.send_signal(signal.SIGCONT)
        eventually(lambda: task._producer.blocking()._core.pool.topology.outage.is_over(), "a probe has an answer")
        self.enqueue(task.using(replicate=1))

    def test_a_server_that_has_restarted_is_found_by_the_next_call(self):
        node = self.server()
        task = self.task(node.address)
        node.kill()
        self.assertRaises(disque.Unreachable, self.enqueue, task)
        with mock.patch.object(task._producer.blocking()._core.pool, "rounds", 1000):
            self.assertRaisesRegex(disque.Unreachable, "onnect", self.enqueue, task.using(enqueue_timeout=NEVER))
        node.start()
        self.client(node).command("PING")  # It listens before it answers.
        self.enqueue(task)

    def test_a_call_that_skips_a_node_says_why_that_has_failed(self):
        node, may_probe = self.server(), threading.Event()
        task = self.task(node.address)
        node.kill()
        self.addCleanup(may_probe.set)
        with mock.patch("disque._connection._outage._answers", lambda _: not may_probe.wait()):
            self.assertRaises(disque.Unreachable, self.enqueue, task)
            self.assertRaisesRegex(disque.Unreachable, "not answered lately: .*onnect", self.enqueue, task)

    def test_a_frozen_node_is_left_for_another(self):
        nodes = self.cluster()
        task = self.task(nodes[0].address, enqueue_timeout=NEVER, replicate=2)
        self.enqueue(task)
        freeze(nodes[0])
        handle = self.enqueue(task)
        self.assertEqual(self.call(handle, "status").state, "waiting")
        fresh = self.task(",".join(node.address for node in nodes), enqueue_timeout=NEVER, replicate=2)
        self.enqueue(fresh)

    def test_a_node_that_waits_for_replicas_is_not_left_and_norepl_leaves_no_job(self):
        nodes = self.cluster()
        task, observer = self.task(nodes[0].address, replicate=3), self.client(nodes[0])
        self.enqueue(task)
        freeze(nodes[2])
        self.enter(mock.patch("disque._connection._deadline.SLACK", PATIENCE))
        # The client asks as early as ever whether the node is alive, but waits longer for the answer.
        self.enter(mock.patch("disque._connection._pool.SILENCE", 2 * PATIENCE))
        self.assertRaisesRegex(disque.NotEnoughCopies, "Timeout", self.enqueue, task.using(enqueue_timeout=2))
        self.assertEqual(observer.command("QLEN", "q"), 1)

    def test_a_task_whose_reply_is_lost_has_one_job(self):
        node = self.server()
        relay, observer = self.enter(Relay(node.port)), self.client(node)
        observer.bind("topic", "copies")
        task = self.task(relay.address)
        for each, queue in ((task, "q"), (self.worker.task(queue="topic", group="g")(lambda: None), "copies")):
            relay.adds, relay.losses = [], 2
            handle = self.enqueue(each)
            self.assertEqual([b"WITHSTATE" in add for add in relay.adds], [False, True, True])
            self.assertRegex(relay.adds[0], rb"DEDUP\r\n\$30\r\ndisque-resend:.{16}\r\n\$6\r\nWINDOW\r\n\$2\r\n60\r")
            self.assertEqual((observer.length(queue), observer.show(handle.id)["id"]), (1, handle.id))
        relay.losses = 3
        self.assertRaises(disque.ReplyLost, self.enqueue, task)

    def test_a_task_that_a_key_cannot_protect_is_not_sent_again(self):
        node = self.server()
        relay = self.enter(Relay(node.port))
        task = self.task(relay.address)
        for each in (task.using(lease=0), task.using(prepared=60), task.using(keep=1)):
            relay.adds, relay.losses = [], 1
            self.assertRaises(disque.ReplyLost, self.enqueue, each)
            self.assertEqual([b"DEDUP" in add for add in relay.adds], [False])

    def test_errors_about_a_key_name_their_remedy(self):
        node = self.server()
        relay = self.enter(Relay(node.port))
        task, relay.losses = self.task(relay.address).using(key="k"), 1
        self.assertRaisesRegex(disque.ReplyLost, "With a key and a window, it is safe", self.enqueue, task)
        self.client(node).fetch("q")
        self.assertRaisesRegex(disque.Refused, "Send it again after", self.enqueue, task.using(replace=True, window=60))


class Asyncio(Threads):
    def call(self, target, name):
        if not hasattr(self, "loop"):
            self.loop = self.enter(contextlib.closing(asyncio.new_event_loop()))
            self.addCleanup(lambda: self.loop.run_until_complete(self.loop.shutdown_asyncgens()))
        return self.loop.run_until_complete(asyncio.wait_for(getattr(target, f"a{name}")(), 2 * PATIENCE))

    def test_a_burst_of_calls_outlasts_its_deadline_while_replies_arrive(self):
        task = self.task(self.server().address, enqueue_timeout=0.01)
        self.enter(mock.patch("disque._connection._deadline.SLACK", 0))
        self.enter(mock.patch("disque._connection._pool.LEAST_SILENCE", PATIENCE))

        async def main():
            await task.aenqueue()
            return await asyncio.gather(*(task.aenqueue() for _ in range(1000)))

        self.assertEqual(len({handle.id for handle in asyncio.run(main())}), 1000)


class Celery(ServerTest):
    def test_a_task_whose_reply_is_lost_has_one_job(self):
        node = self.server()
        relay = self.enter(Relay(node.port))
        relay.losses = 1
        self.enter(celery.Celery(broker=f"disque://{relay.address}", set_as_current=False)).send_task("task")
        self.assertEqual((len(relay.adds), self.client(node).length("celery")), (2, 1))


class CeleryBackend(ServerTest):
    """The server is frozen, and one call has failed at its deadline."""

    def setUp(self):
        self.node = self.server()
        freeze(self.node)
        self.hasty = self.result(redis_socket_timeout=0.1)
        self.assertRaises(disque.Unreachable, self.hasty.ready)

    def result(self, **settings):
        app = self.enter(celery.Celery(backend=f"disque://{self.node.address}", set_as_current=False))
        app.conf.update(settings)
        return app.AsyncResult("id")

    def test_the_next_calls_fail_without_trying(self):
        for call in (self.hasty.ready, self.hasty.forget, lambda: self.hasty.get(timeout=0.1)):
            self.assertRaisesRegex(disque.Unreachable, "not answered lately", call)

    def test_a_worker_and_long_waits_do_not_use_up_their_retries(self):
        policy = {"retry_policy": {"interval_start": 0.01, "interval_max": 0.01, "interval_step": 0}}
        result = self.result(redis_socket_timeout=NEVER, result_backend_transport_options=policy)
        threads, backend = ThreadPoolExecutor(3), result.backend
        self.addCleanup(threads.shutdown, wait=False)
        with self.assertLogs("disque.celery") as logs:
            calls = [threads.submit(backend.wait_for, "id", timeout) for timeout in (None, 3 * PATIENCE)]
            stored = threads.submit(backend.mark_as_done, "id", 7)
            eventually(lambda: len(logs.output) > 2 * backend.retry_policy["max_retries"], "the retries would be over")
            self.node.process.send_signal(signal.SIGCONT)
            stored.result(PATIENCE)
            self.assertEqual([call.result(PATIENCE)["result"] for call in calls], [7, 7])


class CutOffNode(ServerTest):
    """The first node restarts with another secret, so that clients reach it but its peers do not."""

    def setUp(self):
        # NOREPL comes only shortly before a call's deadline, which is not the subject here.
        self.enter(mock.patch("disque._connection._pool.LEAST_SILENCE", PATIENCE))
        self.nodes = self.cluster("--cluster-secret", "a" * 32)
        self.client(self.nodes[0]).command("CLUSTER", "SAVECONFIG")
        self.nodes[0].kill()
        self.nodes[0].options += ("--cluster-secret", "b" * 32)
        self.nodes[0].start()
        self.address, self.majority = self.nodes[0].address, self.client(self.nodes[1])

    def test_a_refused_task_is_cancelled_at_its_node_although_the_client_has_moved(self):
        task = disque.Worker(self.address).task(queue="q", enqueue_timeout=3)(lambda: None)
        cut_off = self.client(self.nodes[0])

        def waiting():
            return cut_off.command("JSCAN", "BUSYLOOP", "STATE", "wait-repl")[1]

        with ThreadPoolExecutor(1) as threads, self.assertLogs("disque"):
            slow = threads.submit(task.enqueue)
            eventually(lambda: slow.done() or waiting(), "the first job waits")
            task.using(enqueue_timeout=0.5).enqueue()
            slow.result(PATIENCE)
        self.assertEqual(waiting(), [])

    def test_producers_and_workers_move_to_the_others(self):
        with self.assertLogs("disque") as logs:
            self.client(self.nodes[0]).add("q", "{}", timeout=1)
            disque.Worker(self.address).task(queue="q", enqueue_timeout=1)(lambda: None).enqueue()
            asyncio.run(aio.Worker(self.address).task(queue="q", enqueue_timeout=1)(lambda: None).aenqueue())
            self.assertEqual(self.client(self.nodes[0]).command("QLEN", "q"), 0)
            worker, done = disque.Worker(self.address, threads=2), threading.Semaphore(0)
            worker.on("q")(lambda job: done.release())
            thread = threading.Thread(target=worker.run)
            thread.start()
            self.addCleanup(thread.join)
            self.addCleanup(worker.stop)
            self.assertTrue(all(done.acquire(timeout=PATIENCE) for _ in range(3)))
        self.assertEqual(sum("which reaches 1 members" in line for line in logs.output), 4)

    def test_a_client_stays_if_no_node_reaches_more(self):
        self.nodes[2].kill()
        # Until a peer is suspected, it counts as healthy for a moment whenever the node reconnects to it.
        self.majority.command("CONFIG", "SET", "cluster-node-timeout", 1000)
        eventually(lambda: sum(int(row[3]) >= 10 for row in self.majority.command("HELLO")[2:]) == 2, "it is alone too")
        client = self.client(self.nodes[0])
        self.assertRaises(disque.NotEnoughCopies, client.add, "q", "x", timeout=0.1)
        client.add("q", "x", replicate=1)
        self.assertEqual(self.client(self.nodes[0]).command("QLEN", "q"), 1)
