"""Kombu's queue operations in a cluster, and transport options that are `None`."""

import datetime
from unittest import mock

import disque
import kombu
from celery import Celery
from servers import PATIENCE, eventually
from support import ServerTest


class KombuTest(ServerTest):
    def connect(self, server, **options):
        return self.enter(kombu.Connection(f"disque://{server.address}", transport_options=options))

    def declare(self, connection, **options):
        queue = kombu.Queue("q", kombu.Exchange("x"), "key", **options)(connection.default_channel)
        queue.declare()
        return queue

    def publish(self, connection, **options):
        kombu.Producer(connection).publish("task", routing_key="q", **options)

    def is_bound(self, queue):
        return queue.channel.state.has_binding("q", "x", "key")


class Names(KombuTest):
    def test_a_queue_named_pattern_is_no_pattern(self):
        connection, bodies = self.connect(self.server(), queue_order_strategy="priority"), []
        queues = [kombu.Queue("pattern"), kombu.Queue("other")]
        with kombu.Consumer(connection, queues, callbacks=[lambda body, _: bodies.append(body)]):
            for queue in queues:
                kombu.Producer(connection).publish(queue.name, routing_key=queue.name)
                connection.drain_events(timeout=PATIENCE)
        self.assertEqual(bodies, ["pattern", "other"])


class DeleteIfEmpty(KombuTest):
    def test_a_task_on_another_node_is_kept_and_counted(self):
        nodes = self.cluster()
        here, there = (self.connect(node, replicate=1) for node in nodes[:2])
        self.publish(there)
        queue = self.declare(here)
        queue.delete(if_empty=True)
        queue.exchange.delete()
        self.assertEqual(self.client(nodes[1]).command("QLEN", "q"), 1)
        self.assertTrue(self.is_bound(queue))
        eventually(lambda: queue.queue_declare(passive=True).message_count == 1, "the other node is counted")

    def test_a_queue_is_kept_while_a_node_is_down(self):
        nodes = self.cluster()
        queue = self.declare(self.connect(nodes[0]))
        nodes[1].kill()
        with self.assertLogs("disque.celery", "WARNING"):
            queue.delete(if_empty=True)
        self.assertTrue(self.is_bound(queue))

    def test_a_delayed_task_is_kept(self):
        server = self.server()
        connection, client = self.connect(server), self.client(server)
        queue = self.declare(connection)
        eta = datetime.datetime.now(datetime.UTC) + datetime.timedelta(hours=1)
        self.publish(connection, headers={"task": "echo", "id": "1", "eta": eta.isoformat()})
        queue.delete(if_empty=True)
        self.assertEqual(len(client.command("JSCAN", "BUSYLOOP", "QUEUE", "q", "STATE", "delayed")[1]), 1)
        self.assertTrue(self.is_bound(queue))

    def test_an_empty_queue_is_deleted_but_not_a_task_that_arrives_meanwhile(self):
        server = self.server()
        connection = self.connect(server)
        queue = self.declare(connection)
        with mock.patch.object(connection.transport.bindings, "remove", lambda route: self.publish(connection)):
            queue.delete(if_empty=True)
        self.assertFalse(self.is_bound(queue))
        self.assertEqual(self.client(server).length("q"), 1)

    def test_a_plain_delete_ends_the_tasks(self):
        server = self.server()
        connection, client = self.connect(server), self.client(server)
        queue = self.declare(connection)
        self.publish(connection)
        queue.delete()
        eventually(lambda: client.length("q") == 0, "the task is gone")
        self.assertFalse(self.is_bound(queue))


class PartialPurge(KombuTest):
    def setUp(self):
        """Each CANCEL IN takes effect, and is then answered as if a node were down."""
        in_state = disque._client._features.in_state

        def partial(*arguments):
            yield from in_state(*arguments)
            raise disque.Refused("PARTIAL a node is down", "PARTIAL")

        self.enter(mock.patch("disque._client._features.in_state", partial))
        server = self.server()
        self.connection, self.disque = self.connect(server), self.client(server)
        self.publish(self.connection)

    def test_a_purge_ends_what_it_can_and_reports_the_rest(self):
        self.assertRaisesRegex(disque.Refused, "PARTIAL", self.declare(self.connection).purge)
        self.assertEqual(self.disque.length("q"), 0)

    def test_a_transient_queue_is_deleted_with_a_warning(self):
        queue = self.declare(self.connection, auto_delete=True)
        with self.assertLogs("disque.celery", "WARNING"):
            queue.delete()
        self.assertEqual((self.is_bound(queue), self.disque.length("q")), (False, 0))


class NoneOptions(KombuTest):
    def test_transport_options_that_are_none_are_the_defaults(self):
        server = self.server()
        connection = self.connect(server, retry=None, ttl=None, replicate=None, global_keyprefix=None)
        with connection.SimpleQueue("q") as queue:
            queue.put("task")
            message = queue.get(timeout=PATIENCE)
            self.assertEqual(self.client(server).show(message.delivery_tag)["retry"], 60)

    def test_backend_options_that_are_none_are_the_defaults(self):
        app = Celery(set_as_current=False, backend=f"disque://{self.server().address}")
        self.addCleanup(app.close)
        app.conf.result_backend_transport_options = dict.fromkeys(["retry_policy", "chord_polling", "global_keyprefix"])
        app.backend.store_result("id", 7, "SUCCESS")
        self.assertEqual(app.backend.get_result("id"), 7)
