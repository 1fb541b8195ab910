"""Remote control through Kombu's mailbox, without workers. tests/clients/celery_parity has the real ones."""

import signal
import subprocess
import sys
from unittest import mock

import kombu
from celery import Celery
from disque._celery import _messages
from disque._celery._bindings import FORGET_AFTER
from disque._connection._pool import Pool
from disque._wire import BlockingWire
from kombu.asynchronous import Hub
from kombu.pidbox import Mailbox
from servers import PATIENCE, eventually
from support import ServerTest

ANNOUNCEMENTS = "kombu.bindings/celery.pidbox"
GEVENT = """
from gevent import monkey
monkey.patch_all()
import gc, os, sys, time
import celery.worker.consumer, kombu, kombu.pidbox

def listen():
    connection = kombu.Connection(sys.argv[1])
    kombu.pidbox.Mailbox("celery", type="fanout")(connection).Node("a", channel=connection.channel()).listen()
    return connection

def descriptors():
    gc.collect()
    return len(os.listdir("/dev/fd"))

time.sleep(0.01)
before = descriptors()
for _ in range(3):
    listen().close()
while descriptors() > before + 2:
    time.sleep(0.05)
still_open = listen()
time.sleep(0.01)
"""


class Control(ServerTest):
    def connect(self, *nodes, login=""):
        return self.enter(kombu.Connection(f"disque://{login}" + ",".join(node.address for node in nodes)))

    def listen(self, connection):
        """Return the consumer of a worker named `a`, and the list of the commands that it gets."""
        commands = []
        node = Mailbox("celery", type="fanout")(connection).Node("a", channel=connection.channel())
        return node.listen(callback=lambda body, _: commands.append(body["method"])), commands

    def broadcast(self, server, *commands, login=""):
        for command in commands:
            Mailbox("celery", type="fanout")(self.connect(server, login=login)).abcast(command)

    def test_a_control_queue_belongs_to_one_process(self):
        server = self.server()

        def receive_two():
            connection = self.connect(server)
            _, received = self.listen(connection)
            for _ in range(2):
                connection.drain_events(timeout=PATIENCE)
            return received

        self.fork(lambda: self.listen(self.connect(server))[1])()
        self.broadcast(server, "earlier")
        results = [self.fork(receive_two) for _ in range(2)]
        client = self.client(server)
        eventually(lambda: len({job[2] for job in client.command("QPEEK", ANNOUNCEMENTS, 9)}) == 3, "all are announced")
        self.broadcast(server, "one", "two")
        self.assertEqual([result() for result in results], [["one", "two"]] * 2)

    def test_a_worker_that_reconnects_gets_the_commands_that_it_has_missed(self):
        server = self.server()
        client = self.client(server)
        # The closed connection's GETJOB is still open when the command arrives.
        self.keep_getjob_open()
        self.enter(mock.patch("disque._celery._control.PAUSE", PATIENCE))
        with self.connect(server) as closed:
            self.listen(closed)
            eventually(lambda: (client.queue("a.celery.pidbox") or {}).get("blocked"), "it waits for a command")
        self.broadcast(server, "missed")
        connection = self.connect(server)
        _, received = self.listen(connection)
        connection.drain_events(timeout=PATIENCE)
        self.assertEqual(received, ["missed"])

    def test_users_need_permission_only_for_the_name_that_kombu_gives_a_control_queue(self):
        rules = ["on", ">secret", "+@all", "~kombu.*", "~a.celery.pidbox"]
        for worker, publisher in [("app:secret@", "app:secret@"), ("app:secret@", ""), ("", "app:secret@")]:
            with self.subTest(worker=worker, publisher=publisher):
                server = self.server()
                self.client(server).command("ACL", "SETUSER", "app", *rules)
                connection = self.connect(server, login=worker)
                _, received = self.listen(connection)
                self.broadcast(server, "one", "two", login=publisher)
                for _ in range(2):
                    connection.drain_events(timeout=PATIENCE)
                self.assertEqual(received, ["one", "two"])

    def test_commands_for_a_stopped_process_expire_although_its_queue_has_no_ttl(self):
        server = self.server()
        self.fork(lambda: self.listen(self.connect(server))[1])()
        client = self.client(server)
        eventually(lambda: b"cmd=getjob" not in client.command("CLIENT", "LIST"), "the process has ended")
        self.broadcast(server, "ping")
        jobs = [client.show(id.decode()) for id in client.command("JSCAN", "BUSYLOOP")[1]]
        [ttl] = [job["ttl"] for job in jobs if job["queue"] != ANNOUNCEMENTS]
        self.assertLessEqual(ttl, FORGET_AFTER)

    def test_commands_come_before_the_rest_of_a_batch(self):
        server, hub = self.server(), Hub()
        self.addCleanup(hub.close)
        connection = self.connect(server)
        queue, (_, received) = connection.SimpleQueue("q"), self.listen(connection)

        def run_task(body, _):
            received.append(body)
            if body == "first":
                self.broadcast(server, "revoke")
                eventually(lambda: connection.transport.control.waiting, "the command has arrived")

        for body in ("first", "second"):
            queue.put(body)
        queue.consumer.register_callback(run_task)
        queue.consumer.consume()
        connection.register_with_event_loop(hub)
        eventually(lambda: hub.run_once() or len(received) == 3, "all are delivered")
        self.assertEqual(received, ["first", "revoke", "second"])

    def test_an_outage_is_raised_and_commands_arrive_again_afterwards(self):
        server = self.server()
        connection = self.connect(server)
        _, received = self.listen(connection)
        server.kill()
        self.assertRaises(connection.recoverable_connection_errors, connection.drain_events, timeout=PATIENCE)
        server.start()
        eventually(lambda: self.client(server).command("QLEN", ANNOUNCEMENTS), "it is announced again")
        self.broadcast(server, "ping")
        eventually(lambda: connection.transport.control.waiting, "the command has arrived")
        connection.drain_events(timeout=PATIENCE)
        self.assertEqual(received, ["ping"])

    def test_commands_that_have_arrived_are_delivered_before_an_outage_ends_the_connection(self):
        server = self.server()
        connection = self.connect(server)
        queue, (_, received) = connection.SimpleQueue("q"), self.listen(connection)
        queue.consumer.consume()
        self.broadcast(server, "one", "two")
        eventually(lambda: len(connection.transport.control.waiting) == 2, "the commands have arrived")
        server.kill()
        with self.assertRaises(connection.recoverable_connection_errors):
            for _ in range(3):
                connection.drain_events(timeout=PATIENCE)
        self.assertEqual(received, ["one", "two"])

    def test_a_new_process_does_not_wait_for_a_node_that_is_known_to_be_silent(self):
        first, _, silent = nodes = self.cluster()
        silent.process.send_signal(signal.SIGSTOP)
        client = self.client(first)
        eventually(lambda: any(row[3] != b"1" for row in client.command("HELLO")[2:]), "it is known")
        opened, open_connection = [], BlockingWire.open
        spy = mock.patch.object(BlockingWire, "open", lambda wire, to: opened.append(to) or open_connection(wire, to))
        # The threads may wait for it.
        with spy, mock.patch("disque.celery.Transport.need_threads"):
            Mailbox("celery", type="fanout")(self.connect(*nodes)).multi_call("ping", timeout=0.01)
        self.assertEqual({address.port for address in opened}, {node.port for node in nodes[:2]})

    def test_a_queue_is_declared_and_counted_while_a_node_is_silent(self):
        first, _, silent = self.cluster()
        self.client(first).add("celery", "waits")
        silent.process.send_signal(signal.SIGSTOP)
        self.assertEqual(self.connect(first).channel().queue_declare("celery").message_count, 1)

    def test_revocations_are_broadcast_first_and_then_all_recorded(self):
        server = self.server()
        connection = self.connect(server)
        self.listen(connection)
        app = self.enter(Celery(set_as_current=False, broker=f"disque://{server.address}"))
        record, count = _messages.Revocations.record, 2 * _messages.PIPELINE + 1

        def record_after_the_broadcast(*arguments):
            connection.drain_events(timeout=PATIENCE)
            record(*arguments)

        with mock.patch.object(_messages.Revocations, "record", record_after_the_broadcast):
            app.control.revoke([str(number) for number in range(count)])
        records = self.client(server).command("JSCAN", "BUSYLOOP", "QUEUE", "celery.revoked", "STATE", "delayed")[1]
        self.assertEqual(len(records), count)

    def test_a_refused_record_is_logged(self):
        server = self.server()
        self.client(server).set_policy("celery.revoked", pause="in")
        with self.assertLogs("disque.celery", "WARNING") as logs:
            self.enter(Celery(set_as_current=False, broker=f"disque://{server.address}")).control.revoke(["a", "b"])
        self.assertRegex(logs.output[0], "only the running workers know.*PAUSED")

    def test_a_record_that_is_added_again_gets_no_new_deadline(self):
        server = self.server()
        self.client(server).set_policy("celery.revoked", pause="in")
        spy = self.enter(mock.patch.object(Pool, "exchange", autospec=True, side_effect=Pool.exchange))
        with self.assertLogs("disque.celery", "WARNING"):
            self.enter(Celery(set_as_current=False, broker=f"disque://{server.address}")).control.revoke("a")
        requests = [request for call in spy.call_args_list for request in call.args[1]]
        first, second = (request for request in requests if b"ADDJOB\r\n$14\r\ncelery.revoked" in request.payload)
        self.assertIs(first.deadline, second.deadline)

    def test_the_threads_of_a_gevent_worker_leave_no_descriptors_and_let_it_exit(self):
        command = [sys.executable, "-c", GEVENT, f"disque://{self.server().address}"]
        subprocess.run(command, timeout=3 * PATIENCE, check=True)
