"""Long-lived producers and consumers of Celery and Kombu, after an outage that outlasts all their retries."""

import contextlib
import pathlib
import subprocess
import sys
import tempfile

import kombu
from celery import Celery
from kombu.exceptions import OperationalError
from servers import PATIENCE, eventually
from support import ServerTest, statistic

RETRIES = {"max_retries": 1, "interval_start": 0, "interval_step": 0, "interval_max": 0}
APPLICATION = """
import celery
app = celery.Celery(broker={url!r})
app.conf.task_publish_retry_policy = {retries!r}
app.conf.beat_schedule = {{"tick": {{"task": "tick", "schedule": 0.2}}}}
"""


class LongOutage(ServerTest):
    def setUp(self):
        self.node = self.server("--appendonly", "yes", "--appendfsync", "always")
        self.url = f"disque://{self.node.address}"
        self.app = self.enter(Celery(broker=self.url, set_as_current=False))
        self.app.conf.task_publish_retry_policy = RETRIES

    @contextlib.contextmanager
    def outage(self):
        self.node.kill()
        yield
        self.node.start()

    def check_recovers(self, call):
        """Each call in the outage raises the error that applications catch, and then one succeeds."""

        def succeeds():
            with contextlib.suppress(OperationalError):
                call()
                return True

        call()
        with self.outage():
            for _ in range(2):
                self.assertRaises(OperationalError, call)
        eventually(succeeds, "a call succeeds")

    def waiting(self, queue):
        with kombu.Connection(self.url) as connection:
            return connection.SimpleQueue(queue).qsize()

    def start_celery(self, *arguments):
        """Return a function that reads the program's output."""
        directory = pathlib.Path(self.enter(tempfile.TemporaryDirectory()))
        (directory / "tasks.py").write_text(APPLICATION.format(url=self.url, retries=RETRIES))
        command = [sys.executable, "-u", "-m", "celery", "-A", "tasks", *arguments]
        with (directory / "log").open("w") as log:
            process = subprocess.Popen(command, cwd=directory, stdout=log, stderr=log)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return (directory / "log").read_text

    def test_beat(self):
        log = self.start_celery("beat")
        eventually(lambda: self.waiting("celery"), "beat sends")
        with self.outage():
            eventually(lambda: "Message Error" in log(), "beat has given up on a task")
        before = self.waiting("celery")
        eventually(lambda: self.waiting("celery") > before, "beat sends again")

    def test_the_event_monitor(self):
        log = self.start_celery("events", "--dump")

        def is_shown(hostname):
            with self.app.events.default_dispatcher(hostname) as dispatcher:
                dispatcher.send("worker-heartbeat")
            return hostname in log()

        eventually(lambda: is_shown("before"), "the monitor shows events")
        with self.outage():
            eventually(lambda: "Connection lost" in log(), "the monitor has lost its connection")
        eventually(lambda: is_shown("afterwards"), "the monitor shows events again")

    def check_producer(self, url, **options):
        connection = self.enter(kombu.Connection(url))
        kombu.Queue("q", kombu.Exchange("news"), "q")(connection).declare()
        producer = connection.Producer()
        self.check_recovers(lambda: producer.publish("x", routing_key="q", retry=True, retry_policy=RETRIES, **options))
        self.assertEqual(self.waiting("q"), 2)

    def test_a_producer(self):
        self.check_producer(self.url)

    def test_a_producer_that_declares_its_queue(self):
        self.check_producer(self.url, declare=[kombu.Queue("q")])

    def test_a_producer_that_names_an_exchange(self):
        self.check_producer(self.url, exchange="news")

    def test_a_producer_with_several_urls(self):
        self.check_producer(f"{self.url};{self.url}", exchange="news")

    def test_a_producer_on_a_channel(self):
        producer = kombu.Producer(self.enter(kombu.Connection(self.url)).channel())
        self.check_recovers(lambda: producer.publish("x", routing_key="q", retry=True, retry_policy=RETRIES))
        self.assertEqual(self.waiting("q"), 2)

    def test_a_producer_on_a_closed_channel_keeps_its_connection(self):
        connection, client = self.enter(kombu.Connection(self.url)), self.client(self.node)
        producer = kombu.Producer(connection.channel())
        connection.collect()
        producer.publish("x", routing_key="q")
        opened = statistic(client, "stats", "total_connections_received")
        for _ in range(5):
            producer.publish("x", routing_key="q")
        self.assertEqual((statistic(client, "stats", "total_connections_received"), client.length("q")), (opened, 6))

    def test_a_closed_channel_takes_no_message(self):
        connection = self.enter(kombu.Connection(self.url))
        queue = connection.SimpleQueue("q")
        queue.put("x")
        connection.collect()
        self.assertRaises(connection.recoverable_connection_errors, queue.get_nowait)
        self.assertEqual(self.client(self.node).length("q"), 1)

    def test_a_function_with_autoretry(self):
        connection = self.enter(kombu.Connection(self.url))
        self.check_recovers(connection.autoretry(lambda channel: channel.queue_declare("q"), **RETRIES))

    def test_the_pool_of_producers(self):
        self.check_recovers(lambda: self.app.send_task("echo"))
        self.assertEqual(self.waiting("celery"), 2)

    def test_an_event_dispatcher(self):
        dispatcher = self.app.events.Dispatcher(self.enter(self.app.connection()), buffer_while_offline=False)
        # A publisher keeps the bindings for a second, and without a listener it would send nothing.
        self.app.events.Receiver(monitor := self.enter(self.app.connection())).queue(monitor).declare()
        self.check_recovers(lambda: dispatcher.send("worker-heartbeat", retry=True, retry_policy=RETRIES))

    def test_remote_control(self):
        self.start_celery("worker", "--pool", "solo")
        connection = self.enter(self.app.connection())

        def is_answered(**options):
            with contextlib.suppress(OperationalError, *connection.connection_errors):
                return self.app.control.ping(timeout=PATIENCE / 10, limit=1, **options)

        for options in ({}, {"connection": connection}):
            eventually(lambda options=options: is_answered(**options), "the worker answers")
        with self.outage():
            self.assertFalse(is_answered() or is_answered(connection=connection))
        for options in ({}, {"connection": connection}):
            eventually(lambda options=options: is_answered(**options), "the worker answers again")
