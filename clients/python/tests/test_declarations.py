"""What a worker's task states holds for the jobs of every producer, because the worker declares it."""

import json
import threading
from unittest import mock

import disque
from disque import asyncio as aio
from relay import Relay
from servers import PATIENCE, eventually
from support import statistic
from workers import WorkerTest


class Threads(WorkerTest):
    def declared(self, queue):
        rows = self.disque.command("QCONF", "GET", queue)
        return {name.decode(): value.decode() for name, value, source in rows if source.startswith(b"declared")}

    def remote(self, **options):
        return disque.RemoteTask(self.disque, "q", **options)

    def test_a_task_declares_what_it_states_and_a_handler_nothing(self):
        defaults = {"max-deliveries": "14", "backoff": "1s..1h"}
        cases = {
            "plain": ({}, {}),
            "stated": (
                {"max_attempts": 3, "backoff": (2, 60), "lease": 7, "keep": 9, "cost": 5},
                {"max-deliveries": "3", "backoff": "2s..1m", "retry": "7s", "keep": "9s", "cost": "5"},
            ),
            "none": (
                dict.fromkeys(["max_attempts", "backoff", "lease", "keep", "cost"]),
                {"max-deliveries": "0", "backoff": "default"},
            ),
            "once": ({"lease": 0, "max_attempts": 3}, {"max-deliveries": "1"}),
            "computed": ({"cost": lambda: 5}, {}),
            "partitioned": ({"partitioned": True}, {"fair": "yes"}),
        }
        for queue, (options, _) in cases.items():
            self.worker.task(queue=queue, **options)(lambda: None)
        self.worker.task(queue="excluded")(lambda: None)
        self.worker.on("handler")(lambda job: "done")
        self.worker.select(exclude=["excluded"])
        self.start()
        self.disque.call("handler", "x", timeout=PATIENCE)
        for queue, (_, expected) in cases.items():
            self.assertEqual(self.declared(queue), defaults | expected, queue)
        self.assertEqual([self.declared("handler"), self.declared("excluded")], [{}, {}])

    def test_many_attempts_are_not_cut_short(self):
        @self.worker.task(queue="q", max_attempts=72, backoff="1ms..1ms")
        def fail():
            raise disque.TryAgain

        handle = self.remote().enqueue()
        self.start()
        self.assertRaises(disque.JobFailed, handle.result, PATIENCE)
        [letter] = self.disque.dead_letters("q")
        self.assertEqual((letter.reason, letter.deliveries), ("max-deliveries", 72))

    def test_a_failure_takes_one_command(self):
        final = threading.Event()
        self.worker.task(queue="q", max_attempts=3, backoff=0.001, on_final_failure=lambda *_: final.set())(
            lambda: 1 / 0
        ).enqueue()
        self.start()
        self.assertTrue(final.wait(PATIENCE))
        self.assertEqual(statistic(self.disque, "commandstats", "cmdstat_nack"), 3)
        self.assertNotRegex(self.disque.command("INFO", "commandstats").decode(), "cmdstat_(show|qconf)")

    def test_the_first_job_of_a_backlog_has_the_declared_lease(self):
        # Only the fetch may have declared it.
        self.enter(mock.patch("disque._worker._declarations.Declarations.begin_if_due", return_value=False))
        self.enter(mock.patch("disque._worker._delivery.FIRST_RENEWAL", PATIENCE))
        self.worker.task(queue="q", lease=25)(lambda: self.disque.show(disque.current_job().id)["next-requeue-within"])
        handle = self.remote().enqueue()
        self.start()
        self.assertLessEqual(handle.result(PATIENCE), 25_000)

    def test_the_declared_cost_counts_for_the_jobs_of_another_producer(self):
        chunks = []
        self.worker.task(queue="q", cost=1500, chunk=10, chunk_cost=3000)(lambda items: chunks.append(len(items)))
        self.disque.add_many("q", ["{}"] * 4)
        self.start()
        eventually(lambda: sum(chunks) == 4, "all have run")
        self.assertEqual(chunks, [2, 2])

    def test_a_new_customer_does_not_wait_behind_a_backlog(self):
        self.worker.threads = self.worker.tasks = 1
        order = []
        task = self.worker.task(queue="q", partitioned=True)(lambda: order.append(disque.current_job().partition))
        task.using(partition="old").enqueue_many([()] * 20)
        task.using(partition="new").enqueue()
        self.start()
        eventually(lambda: len(order) == 21, "all have run")
        self.assertLess(order.index("new"), 3)

    def test_a_delay_does_not_lift_the_default_limit(self):
        @self.worker.task(queue="q")
        def fail():
            raise disque.TryAgain(delay=0)

        self.disque.command("ADDJOB", "q", "{}", 0, "DEFAULT", "MAXDELIVERIES", 2)
        self.start()
        eventually(lambda: self.disque.dead_letters("q"), "it is dead-lettered")
        self.assertEqual([letter.deliveries for letter in self.disque.dead_letters("q")], [2])

    def test_a_new_argument_waits_if_its_plain_producer_gives_a_key(self):
        task = self.worker.task(queue="q")(lambda: None)
        body = json.dumps({"colour": "red"})
        plain = task.handle(self.disque.add("q", body, keep=60))
        keyed = task.handle(self.disque.add("q", body, key="order-7"))
        once = task.handle(self.disque.command("ADDJOB", "q", body, 0, "ONCE", "token").decode())
        self.start()
        self.assertRaisesRegex(disque.JobFailed, "unexpected argument", plain.result, PATIENCE)
        eventually(
            lambda: all("NeedsNewerWorker" in (each.status().error or "") for each in (keyed, once)), "they wait"
        )

    def test_the_options_are_declared_again_after_the_server_has_lost_them(self):
        self.enter(mock.patch("disque._worker._declarations.INTERVAL", 0.05))
        self.worker.task(queue="q", lease=7)(lambda: None)
        stop = self.start()
        eventually(lambda: self.declared("q"), "it is declared")
        self.node.remove()
        self.node = self.server(port=self.node.port)
        self.addCleanup(stop)
        self.disque = self.client(self.node)
        eventually(lambda: self.declared("q").get("retry") == "7s", "it is declared again")

    def test_a_refused_declaration_does_not_keep_jobs_from_running(self):
        relay = self.enter(Relay(self.node.port))
        relay.replacements = {b"DECLARE": b"UNKNOWN"}
        self.worker = self.package.Worker(relay.address)
        handle = self.worker.task(queue="q", lease=7)(lambda: "done").enqueue()
        self.start()
        self.assertEqual(handle.result(PATIENCE), "done")
        eventually(lambda: self.has_logged("once a node accepts them"), "the refusal is logged")


class Asyncio(Threads):
    package = aio
