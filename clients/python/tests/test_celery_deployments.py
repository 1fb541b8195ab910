"""Celery behind a load balancer, through an outage, and with the settings of its Redis transport."""

import pickle
import signal
from unittest import mock

import disque
import kombu
from balancer import Balancer, hidden
from kombu.exceptions import OperationalError
from servers import PATIENCE, await_members, eventually, free_port
from support import statistic
from test_celery_faults import CeleryTest

DURABLE = ("--appendonly", "yes", "--appendfsync", "always")


class LoadBalancer(CeleryTest):
    def setUp(self):
        ports = [free_port() for _ in range(3)]
        seeds = ["--cluster-seeds", *(f"127.0.0.1:{port}" for port in ports)]
        self.nodes = [self.server(*seeds, *hidden(port, free_port()), port=port) for port in ports]
        await_members(self.nodes)

    def balancer(self, *nodes):
        return self.enter(Balancer([node.port for node in nodes]))

    def test_dead_letters_of_all_nodes_are_listed(self):
        for node in self.nodes:
            client = self.client(node)
            client.nack(client.add("q", node.address, replicate=3), dead=True)
            eventually(lambda client=client: client.command("QLEN", "q.dead"), "it is dead")
        # A dead letter is queued before its replicas are made.
        scan = ("JSCAN", "BUSYLOOP", "QUEUE", "q.dead", "STATE", "active", "STATE", "queued")
        clients = [self.client(node) for node in self.nodes]
        eventually(lambda: all(len(client.command(*scan)[1]) == 3 for client in clients), "every node has all")
        for nodes in (self.nodes, self.nodes[:1]):
            letters = self.client(self.balancer(*nodes)).dead_letters("q")
            self.assertCountEqual([letter.body.decode() for letter in letters], [node.address for node in self.nodes])

    def test_remote_control_works_whichever_node_a_client_gets(self):
        # A balancer that chooses by the client's address gives the worker only one node.
        self.app(f"disque://{self.balancer(self.nodes[0]).address}")
        self.start_worker()
        for nodes in (self.nodes, self.nodes[1:2]):
            self.check_pings(self.app(f"disque://{self.balancer(*nodes).address}"))

    def test_bindings_are_announced_again_on_every_node(self):
        with kombu.Connection(f"disque://{self.balancer(*self.nodes).address}") as connection:
            kombu.Queue("q", kombu.Exchange("x", "fanout"), auto_delete=True)(connection).declare()
            clients = [self.client(node) for node in self.nodes]
            for client in clients:
                client.command("QPURGE", "kombu.bindings/x")
            connection.transport.bindings.announce_soon()
            eventually(lambda: all(client.command("QLEN", "kombu.bindings/x") for client in clients), "all have it")


class OneServer(CeleryTest):
    def setUp(self):
        self.node = self.server("--appendonly", "yes", "--appendfsync", "always")
        self.url = f"disque://{self.node.address}"
        self.disque = self.client(self.node)

    def test_a_running_task_is_still_renewed_after_celery_has_reconnected(self):
        code = """
import os, time
@app.task(name="long", acks_late=True)
def long():
    while not os.path.exists(%r): time.sleep(0.01)
"""
        app = self.app(self.url, broker_transport_options={"retry": 3})
        self.start_worker("-c", "2", "--without-mingle", code=code % f"{self.node.dir}/end")
        result = app.send_task("long")
        eventually(lambda: b"cmdstat_working" in self.disque.command("INFO", "commandstats"), "it runs")
        self.node.kill()
        eventually(lambda: "onnection to broker lost" in self.log(), "Celery notices")
        self.node.start()
        eventually(lambda: self.log().count("Connected to disque") == 2, "it reconnects")
        eventually(lambda: b"cmdstat_working" in self.disque.command("INFO", "commandstats"), "it is renewed")
        eventually(lambda: statistic(self.disque, "commandstats", "cmdstat_working") >= 2, "and again")
        open(f"{self.node.dir}/end", "w").close()
        result.get(timeout=PATIENCE)
        eventually(lambda: self.node.has_done("celery"), "it is acknowledged")
        self.assertEqual(self.log().count(f"long[{result.id}] received"), 1)

    def test_an_acknowledgement_is_sent_after_an_outage(self):
        with kombu.Connection(self.url, transport_options={"retry": 600, "socket_timeout": 1}) as connection:
            queue = connection.SimpleQueue("q")
            queue.put("x")
            message = queue.get(timeout=PATIENCE)
            self.node.kill()
            self.assertRaises(disque.DisqueError, message.ack)
            self.node.start()
            self.assertIn(self.disque.wait(message.delivery_tag, timeout=PATIENCE)[0].state, ("done", "unknown"))

    def test_a_task_that_is_rejected_during_a_shutdown_uses_up_no_attempt(self):
        self.disque.set_policy("q", max_deliveries=1)
        with kombu.Connection(self.url) as connection:
            queue = connection.SimpleQueue("q")
            queue.put("x")
            with mock.patch("celery.worker.state.should_stop", 0):
                queue.get_nowait().requeue()
            self.assertEqual(self.disque.length("q"), 1)
            queue.get_nowait().requeue()
            self.assertEqual(self.disque.length("q.dead"), 1)

    def test_socket_timeouts(self):
        app = self.app(self.url, broker_transport_options={"socket_timeout": 0.2}, redis_socket_timeout=0.3)
        self.assertEqual(self.app(self.url).backend.disque._core.pool.reply_timeout, 5)
        self.assertEqual(self.app(self.url, redis_socket_timeout=120.0).backend.disque._core.pool.reply_timeout, 120)
        self.node.process.send_signal(signal.SIGSTOP)
        self.assertRaisesRegex(disque.Unreachable, "in 0.3 s|Timeout", app.backend.get, "key")
        with app.connection() as connection:
            self.assertEqual(connection.transport.disque._core.pool.reply_timeout, 0.2)
            self.assertRaises(OperationalError, connection.ensure_connection, max_retries=0)

    def test_queue_order_strategy(self):
        for strategy, expected in (("priority", "bbaa"), ("sorted", "aabb"), (None, "baba")):
            with kombu.Connection(self.url, transport_options={"queue_order_strategy": strategy}) as connection:
                got = []
                for name in "aabb":
                    connection.Producer().publish(name, routing_key=name)
                queues = [kombu.Queue(name) for name in "ba"]
                with connection.Consumer(queues, callbacks=[lambda body, _, got=got: got.append(body)], no_ack=True):
                    while len(got) < 4:
                        connection.drain_events(timeout=PATIENCE)
                self.assertEqual("".join(got), expected)

    def test_a_refused_publish_is_an_operational_error_and_still_a_refusal(self):
        self.disque.set_policy("celery", pause="in")
        with self.assertRaises(OperationalError) as refusal:
            self.app(self.url).send_task("echo")
        self.assertIsInstance(pickle.loads(pickle.dumps(refusal.exception)), disque.QueuePaused)
        locked = self.server("--requirepass", "secret").address
        self.assertRaises(OperationalError, self.app(f"disque://:wrong@{locked}").send_task, "echo")


class Restarts(CeleryTest):
    def restart_with_prefetched_tasks(self, nodes, *options):
        """One task runs and three wait in the worker. Return how often each was received."""
        code = f"""
import os, time
@app.task(name="long", acks_late=True)
def long():
    print("long has begun")
    while not os.path.exists("{nodes[0].dir}/end"): time.sleep(0.01)
"""
        url = "disque://" + ",".join(node.address for node in nodes)
        app = self.app(url, broker_transport_options={"retry": 600})
        self.start_worker("--without-mingle", *options, code=code)
        results = [app.send_task("long"), *(app.send_task("echo", [number]) for number in range(3))]
        eventually(lambda: self.log().count("] received") == 4 and "has begun" in self.log(), "all are fetched")
        for node in nodes:
            self.client(node).add("other", "makes the deliveries durable", replicate=1)
        for node in nodes:
            node.kill()
        eventually(lambda: "3 messages wait" in self.log(), "they cannot be given back")
        for node in nodes:
            node.start()
        eventually(lambda: self.log().count("Connected to disque") == 2, "it reconnects")
        open(f"{nodes[0].dir}/end", "w").close()
        self.assertEqual([result.get(timeout=PATIENCE) for result in results], [None, 0, 1, 2])
        self.check_works(app)
        return [self.log().count(f"[{result.id}] received") for result in results]

    def test_prefetched_tasks_are_given_back(self):
        self.assertEqual(self.restart_with_prefetched_tasks(self.cluster(*DURABLE)), [1, 2, 2, 2])

    def test_tasks_that_a_thread_pool_still_has_are_not_given_back(self):
        node = self.server(*DURABLE)
        self.assertEqual(self.restart_with_prefetched_tasks([node], "-P", "threads"), [1, 1, 1, 1])
        # Each NACK records the start of one of the four tasks without `acks_late`.
        self.assertEqual(statistic(self.client(node), "commandstats", "cmdstat_nack"), 4)

    def test_a_message_that_another_consumer_has_by_now_is_not_given_back(self):
        node = self.server(*DURABLE)
        client = self.client(node, rounds=16)
        with kombu.Connection(f"disque://{node.address}", transport_options={"retry": 600}) as connection:
            queue = connection.SimpleQueue("q")
            for body in ("taken", "left"):
                queue.put(body)
            taken, left = (queue.get(timeout=PATIENCE).delivery_tag for _ in range(2))
            client.enqueue(taken)
            client.fetch("q")
            client.add("other", "makes the deliveries durable")
            node.kill()
        node.start()
        [job] = client.fetch("q", timeout=PATIENCE)
        self.assertEqual((job.id, job.nacks, client.command("QLEN", "q")), (left, 0, 0))


class Cluster(CeleryTest):
    def test_remote_control_and_results_work_right_after_a_drain(self):
        nodes = self.cluster()
        app = self.app(f"disque://{nodes[0].address}", broker_transport_options={"replicate": 2})
        self.start_worker()
        self.check_pings(app)
        app.backend.set("key", "value")
        drained = self.client(nodes[0])
        drained.command("CLUSTER", "LEAVING", "yes")
        eventually(lambda: statistic(drained, "jobs", "registered_jobs") == 0, "it is drained")
        self.assertEqual(app.backend.get("key"), b"value")
        self.check_pings(app)

    def test_a_node_that_is_back_from_a_drain_gets_the_next_announcement(self):
        nodes = self.cluster()
        first, returning = (self.client(node) for node in nodes[:2])
        returning.command("CLUSTER", "LEAVING", "yes")
        eventually(lambda: b"100" in [row[3] for row in first.command("HELLO")[2:]], "the first node knows")
        with kombu.Connection(f"disque://{nodes[0].address}") as connection:
            connection.transport.disque._core.pool.refresh = 600
            kombu.Queue("q", kombu.Exchange("x", "fanout"), auto_delete=True)(connection).declare()
            returning.command("CLUSTER", "LEAVING", "no")
            announce = connection.transport.bindings.announce_soon
            eventually(lambda: announce() or returning.command("QLEN", "kombu.bindings/x"), "it has the binding")

    def test_the_size_of_a_queue_covers_all_nodes(self):
        nodes = self.cluster()
        for node in nodes:
            self.client(node).add("q", "x")
        with kombu.Connection(f"disque://{nodes[0].address}") as connection:
            eventually(lambda: connection.default_channel.queue_declare("q").message_count == 3, "all are counted")
