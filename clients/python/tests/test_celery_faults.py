"""Celery's addresses, routing, remote control and result backend, under faults and with several processes."""

import os
import pathlib
import pickle
import re
import resource
import signal
import subprocess
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor

import kombu
from celery import Celery, chord
from celery.app.task import Context
from celery.exceptions import BackendStoreError, TaskRevokedError
from kombu.asynchronous import Hub
from servers import PATIENCE, eventually
from support import ServerTest

TASKS = """
import celery, kombu
app = celery.Celery()
app.conf.update({settings!r}, broker_connection_retry_on_startup=True)
app.conf.task_queues = [kombu.Queue("celery"), kombu.Queue("logs", kombu.Exchange("news", "topic"), "log.#")]
@app.task(name="echo")
def echo(value): return value
"""


class CeleryTest(ServerTest):
    def app(self, url, **settings):
        self.settings = {"broker_url": url, "result_backend": url.split(";")[0], **settings}
        app = Celery(set_as_current=False)
        app.conf.update(self.settings)
        self.addCleanup(app.close)
        return app

    def start_worker(self, *options, code=""):
        directory = pathlib.Path(self.enter(tempfile.TemporaryDirectory()))
        (directory / "tasks.py").write_text(TASKS.format(settings=self.settings) + code)
        command = [sys.executable, "-m", "celery", "-A", "tasks", "worker", "-c", "1", "-l", "info", *options]
        with (directory / "log").open("w") as log:
            worker = subprocess.Popen(command, cwd=directory, stdout=log, stderr=log, start_new_session=True)
        self.addCleanup(worker.wait)
        self.addCleanup(os.killpg, worker.pid, signal.SIGKILL)
        self.log = (directory / "log").read_text
        eventually(lambda: " ready." in self.log() or worker.poll() is not None, "the worker is ready")
        self.assertIsNone(worker.poll(), self.log())

    def check_works(self, app, **options):
        self.assertEqual(app.send_task("echo", [7], **options).get(timeout=PATIENCE), 7)

    def check_pings(self, app):
        self.assertEqual([len(app.control.ping(timeout=PATIENCE, limit=1)) for _ in range(6)], [1] * 6)


class Workers(CeleryTest):
    def test_several_hosts_and_urls(self):
        nodes = self.cluster()
        first, second, third = (node.address for node in nodes)
        app = self.app(f"disque://{first},{second};disque://{first},{third}")
        self.start_worker()
        [stats] = app.control.inspect(timeout=PATIENCE, limit=1).stats().values()
        self.assertEqual(len(stats["broker"]["alternates"]), 4)
        nodes[0].kill()
        self.check_works(app)
        # The worker is at the second node, and a dead node stays in the cluster.
        self.check_pings(self.app(f"disque://{third}"))
        with app.connection() as connection:
            connection.connect()
            connection.maybe_switch_next()
            connection.connect()

    def test_each_delayed_task_is_listed_once(self):
        nodes = self.cluster()
        apps = [self.app(f"disque://{node.address}", broker_transport_options={"replicate": 2}) for node in nodes]
        ids = [app.send_task("echo", [1], countdown=600).id for app in apps]
        # The first worker's claim must last until the second has answered.
        code = "from disque._celery import _scheduled\n_scheduled.CLAIM_TTL = 600\n"
        for name in ("one", "two"):
            self.start_worker("-n", name, code=code)
        replies = apps[0].control.inspect(timeout=PATIENCE, limit=2).scheduled()
        self.assertCountEqual([entry["request"]["id"] for entries in replies.values() for entry in entries], ids)

    def test_one_seed_is_enough_for_processes_that_have_not_connected_yet(self):
        nodes = self.cluster()
        self.app(f"disque://{nodes[0].address}")
        self.start_worker()
        nodes[0].kill()
        self.check_works(self.app(f"disque://{nodes[1].address}"))

    def test_outages_that_make_celery_reconnect(self):
        server = self.server()
        app = self.app(f"disque://{server.address}")
        self.start_worker()
        for outage in (1, 2):
            server.kill()
            eventually(lambda outage=outage: self.log().count("onnection to broker lost") >= outage, "it notices")
            server.start()
            self.check_works(app)
        self.check_pings(app)

    def test_routing_expiry_revocation_and_foreign_jobs(self):
        server = self.server()
        client = self.client(server)
        rules = re.search("`(~shop:.*?)`", pathlib.Path(__file__).parents[1].joinpath("celery.md").read_text())[1]
        client.command("ACL", "SETUSER", "shop", "on", ">secret", *rules.split())
        url = f"disque://shop:secret@{server.address}/0"
        app = self.app(url, broker_transport_options={"global_keyprefix": "shop:"})
        expired = app.send_task("echo", [1], expires=0.01)
        revoked = app.send_task("echo", [1], countdown=0.5)
        revoked.revoke()
        again = app.send_task("echo", [2], countdown=0.5, task_id=app.control.revoke("reused") or "reused")
        self.assertGreater(client.show(client.command("QPEEK", "shop:celery", 1)[0][1])["ttl"], 86_400)
        foreign = [b"hello", b"\xff", b"[]", b'{"properties": {}, "headers": {"task": "echo"}}']
        client.add_many("shop:celery", foreign)
        unprefixed = client.add("celery", "for another application")
        self.start_worker()
        for result in (expired, revoked):
            self.assertRaises(TaskRevokedError, result.get, timeout=PATIENCE)
        self.assertEqual(again.get(timeout=PATIENCE), 2)
        eventually(lambda: len(client.dead_letters("shop:celery")) >= len(foreign), "the foreign jobs are dead")
        self.assertCountEqual([letter.body for letter in client.dead_letters("shop:celery")], foreign)
        self.assertEqual(client.show(unprefixed)["state"], "queued")
        self.assertIn("mingle", self.log())
        self.check_works(app, exchange="news", routing_key="log.error")
        with self.assertRaisesRegex(kombu.exceptions.OperationalError, "NOROUTE"):
            app.send_task("echo", [1], exchange="news", routing_key="unbound")
        self.check_pings(app)
        self.assertEqual(app.control.purge(), 0)
        self.assertEqual(client.command("ACL", "LOG"), [])


class Transport(CeleryTest):
    def setUp(self):
        self.node = self.server()
        self.url = f"disque://{self.node.address}"
        self.disque = self.client(self.node)

    def test_purge_ends_delayed_tasks_and_leaves_running_ones(self):
        app = self.app(self.url)
        for countdown in (None, None, 600):
            app.send_task("echo", [1], countdown=countdown)
        [running] = self.disque.fetch("celery")
        self.assertEqual(app.control.purge(), 2)
        self.assertEqual(self.disque.command("JSCAN", "BUSYLOOP", "QUEUE", "celery")[1], [running.id.encode()])

    def test_a_cancelled_consumer_takes_no_message(self):
        self.keep_getjob_open()
        with kombu.Connection(self.url) as connection:
            queue = connection.SimpleQueue("q")
            for is_answered in (False, True):
                queue.consumer.consume()
                self.assertRaises(TimeoutError, connection.drain_events, timeout=0)
                eventually(lambda: (self.disque.queue("q") or {}).get("blocked"), "GETJOB is open")
                if is_answered:
                    queue.put("x")
                queue.consumer.cancel()
                self.assertEqual((self.disque.queue("q")["blocked"], queue.qsize()), (0, is_answered))

    def test_a_fetched_batch_is_renewed_while_a_consumer_blocks_the_event_loop(self):
        with kombu.Connection(self.url, transport_options={"retry": 1}) as connection:
            queue, hub, held = connection.SimpleQueue("q"), Hub(), []
            self.addCleanup(hub.close)
            for number in range(3):
                queue.put(number)
            queue.consumer.register_callback(lambda *_: held.append(len(connection.transport.leases.held)))
            queue.consumer.consume()
            connection.register_with_event_loop(hub)
            eventually(lambda: hub.run_once() or len(held) == 3, "all are delivered")
        self.assertEqual((held, hub.on_tick, hub.readers), ([3, 3, 3], set(), {}))

    def test_many_open_files(self):
        def receive():
            hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
            resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, 4096), hard))
            for _ in range(1100):
                os.open(os.devnull, os.O_RDONLY)
            with kombu.Connection(self.url) as connection:
                queue = connection.SimpleQueue("q")
                queue.put("x")
                return queue.get(timeout=PATIENCE).payload

        self.assertEqual(self.fork(receive)(), "x")

    def test_events_for_a_monitor_expire(self):
        app = self.app(self.url)
        with app.connection() as monitor, app.events.default_dispatcher() as dispatcher:
            queue = app.events.Receiver(monitor).queue(monitor)
            queue.declare()
            dispatcher.send("worker-heartbeat")
            self.assertLessEqual(self.disque.show(self.disque.fetch(queue.name)[0].id)["ttl"], 60)

    def test_a_durable_binding_outlives_its_process_until_it_is_removed(self):
        exchange = kombu.Exchange("a/b", "topic")
        queue = kombu.Queue("q", exchange, "x.*")

        def publish():
            with kombu.Connection(self.url) as connection:
                connection.Producer().publish("x", exchange="a/b", routing_key="x.y")
            return self.disque.length("q")

        with kombu.Connection(self.url) as connection:
            queue(connection).declare()
        self.node.kill()
        self.node.start()
        self.assertEqual(publish(), 1)
        with kombu.Connection(self.url) as connection:
            exchange(connection).declare()
            queue(connection).unbind_from(exchange, "x.*")
        self.assertEqual(publish(), 1)


class Backend(CeleryTest):
    def test_pickled_results_and_result_objects(self):
        address = self.server("--requirepass", "hunter2").address
        app = self.app(f"disque://:hunter2@{address}", result_serializer="pickle", result_accept_content=["pickle"])
        app.backend.mark_as_done("id", {b"\xff"})
        pickled = pickle.dumps(app.AsyncResult("id"))
        self.assertNotIn(b"hunter2", pickled)
        loaded = self.fork(lambda: app.set_current() or pickle.loads(pickled).get(timeout=PATIENCE))
        self.assertEqual(loaded(), {b"\xff"})

    def test_storing_and_waiting_outlast_an_outage(self):
        server = self.server()
        for always_retry in (False, True):
            app = self.app(f"disque://{server.address}", result_backend_always_retry=always_retry)
            server.kill()
            with ThreadPoolExecutor() as threads, self.assertLogs("disque.celery", "WARNING") as logs:
                threads.submit(app.backend.mark_as_done, "id", 7)
                waiting = threads.submit(self.app(f"disque://{server.address}").AsyncResult("id").get, PATIENCE)
                eventually(lambda logs=logs: len(logs.output) >= 2, "both have failed")
                server.start()
                self.assertEqual(waiting.result(), 7)

    def test_always_retry_has_a_limit(self):
        server = self.server()
        app = self.app(f"disque://{server.address}", result_backend_always_retry=True, result_backend_max_retries=0)
        server.kill()
        self.assertRaises(BackendStoreError, app.backend.mark_as_done, "id", 7)

    def test_a_chord_fires_once_despite_races_and_repeated_tasks(self):
        nodes = self.cluster()
        apps = [self.app(f"disque://{node.address}") for node in nodes]
        size, start = 24, threading.Barrier(6)

        def finish(worker):
            start.wait()
            app = apps[worker % 3]
            # Two workers report each task.
            for index in range(worker // 2, size, 3):
                request = Context(id=f"t{index}", group="g", group_index=index, chord=app.signature("echo"))
                app.backend.on_chord_part_return(request, "SUCCESS", index)

        apps[0].backend.set_chord_size("g", size)
        with ThreadPoolExecutor(6) as threads:
            list(threads.map(finish, range(6)))
        # QLEN GLOBAL would fail if a node were silent for a second.
        self.assertEqual(sum(self.client(node).command("QLEN", "celery") for node in nodes), 1)
        with apps[0].connection() as connection:
            self.assertEqual(connection.SimpleQueue("celery").get(timeout=PATIENCE).payload[0], [list(range(size))])

    def test_chords_can_poll(self):
        app = self.app(f"disque://{self.server().address}", result_backend_transport_options={"chord_polling": True})
        self.start_worker()
        result = chord([app.signature("echo", [number]) for number in (1, 2)], app=app)(app.signature("echo"))
        self.assertEqual(result.get(timeout=PATIENCE), [1, 2])
        self.assertIn("chord_unlock", self.log())
