"""A call does what it says: foreign options, tasks of other programs, and Celery's tasks without a queue."""

import asyncio
import pickle
import unittest
from uuid import uuid4

import disque
import disque.asyncio
import kombu
from celery import Celery
from disque import Disque, RemoteTask, Worker
from disque.testing import capture
from kombu.common import Broadcast
from kombu.exceptions import OperationalError
from servers import PATIENCE
from support import ServerTest

NOWHERE = "unused.invalid"


class OptionNames(unittest.TestCase):
    def test_the_error_names_our_option(self):
        worker, client = Worker(NOWHERE), Disque(NOWHERE)
        task = worker.task(queue="q")(lambda: None)
        places = {
            "using": task.using,
            "task": lambda **options: worker.task(queue="other", **options)(lambda: None),
            "add": lambda **options: client.add("q", "body", **options),
        }
        for place, option, advice in [
            ("using", "countdown", "use 'delay'"),
            ("using", "eta", "use 'at'"),
            ("using", "maxAttempts", "use 'max_attempts'"),
            ("using", "prioirty", "use 'priority'"),
            ("using", "time_limit", "give 'time_limit' to the task's declaration in its worker"),
            ("using", "acks_late", "the options are after, asynchronous, .*, window"),
            ("task", "max_retries", "use 'max_attempts', which also counts the first attempt"),
            ("task", "autoretry_for", "use 'retry_on'"),
            ("task", "soft_time_limit", "use 'time_limit'"),
            ("task", "name", "use 'queue'"),
            ("add", "countdown", "use 'delay'"),
            ("add", "max_retries", "use 'max_deliveries', which also counts the first attempt"),
            ("add", "lease", "use 'retry'"),
        ]:
            with self.subTest(place=place, option=option):
                self.assertRaisesRegex(TypeError, f"has no option '{option}'; {advice}$", places[place], **{option: 1})


class RemoteTasks(ServerTest):
    def setUp(self):
        self.node = self.server()
        self.disque = self.client(self.node)

    def test_a_job_has_the_data_and_the_options_of_a_task(self):
        resize = RemoteTask(self.disque, "resize", max_attempts=3)
        handle = resize.using(priority=2).enqueue(image="cat.png", data=1, fields=[None])
        shown = self.disque.show(handle.id)
        self.assertEqual([shown[name] for name in ("max-deliveries", "priority", "retry", "keep")], [3, 2, 60, 3600])
        [job] = self.disque.fetch("resize")
        self.assertEqual(job.json(), {"image": "cat.png", "data": 1, "fields": [None]})
        self.disque.complete(job.id, '{"width":200}')
        self.assertEqual(handle.result(PATIENCE), {"width": 200})

    def test_one_argument_by_position_is_the_data(self):
        task = RemoteTask(self.disque, "q", group="g")
        task.enqueue("alice")
        task.enqueue()
        task.enqueue_many([([1, 2],), (None,), {"to": "bob"}])
        for data in ["alice", {}, [1, 2], None, {"to": "bob"}]:
            [job] = self.disque.fetch("q")
            self.assertEqual(job.json(), data)
            self.disque.ack(job.id)

    def test_an_asyncio_client_enqueues_into_a_partition(self):
        async def enqueue():
            async with disque.asyncio.Disque(self.node.address) as client:
                await RemoteTask(client, "remote", partitioned=True).using(partition="acme").aenqueue(number=1)

        asyncio.run(enqueue())
        self.assertEqual([job.json() for job in self.disque.fetch("remote/acme")], [{"number": 1}])

    def test_mistakes_add_no_job(self):
        task = RemoteTask(self.disque, "q")
        for text, call in {
            "by name, or as one argument": lambda: task.enqueue(1, 2),
            "or as one argument by position": lambda: task.enqueue(1, to="bob"),
            "JSON": lambda: task.enqueue(id=uuid4()),
            "JSON.*set": lambda: task.enqueue({1}),
            "no function in this program": lambda: task(to="bob"),
            "needs a Disque client": lambda: RemoteTask(self.node.address, "q"),
            "the name of its queue": lambda: RemoteTask(self.disque, ""),
            "'time_limit' to the task's declaration": lambda: RemoteTask(self.disque, "q", time_limit=1),
        }.items():
            with self.subTest(text):
                self.assertRaisesRegex(TypeError, text, call)
        self.assertEqual(self.disque.length("q"), 0)

    def test_a_capture_records_its_jobs_and_runs_only_the_others(self):
        resize, mail = RemoteTask(self.disque, "resize"), RemoteTask(self.disque, "mail")
        local = Worker(NOWHERE).task(queue="local")(lambda: resize.enqueue(width=1).id)
        with capture(eager=True) as tasks:
            mail.enqueue("alice")
            self.assertEqual(resize.handle(local.enqueue().result()).status().state, "waiting")
            self.assertEqual((tasks.calls(resize), tasks.calls(mail)), ([{"width": 1}], [{"data": "alice"}]))


class CeleryRoutes(ServerTest):
    def setUp(self):
        self.node = self.server()
        self.disque = self.client(self.node)

    def app(self, **settings):
        app = self.enter(Celery(broker=f"disque://{self.node.address}", set_as_current=False))
        app.conf.update(settings)
        return app

    def test_a_task_that_reaches_no_queue_is_refused(self):
        for protocol in (1, 2):
            for exchange in ("media", kombu.Exchange("topics", "topic")):
                with self.subTest(protocol=protocol, exchange=exchange), self.assertRaises(OperationalError) as raised:
                    self.app(task_protocol=protocol).send_task("resize", exchange=exchange, routing_key="images.big")
                self.assertIn("for routing key 'images.big'", str(raised.exception))
                self.assertIsInstance(raised.exception, disque.Refused)
                self.assertEqual(pickle.loads(pickle.dumps(raised.exception)).code, "NOROUTE")

    def test_a_binding_of_another_process_is_found(self):
        with kombu.Connection(f"disque://{self.node.address}") as connection:
            kombu.Queue("images", kombu.Exchange("pictures"), "images.big")(connection.default_channel).declare()
        self.app().send_task("resize", exchange="pictures", routing_key="images.big")
        self.assertEqual(self.disque.length("images"), 1)

    def test_a_broadcast_and_a_plain_message_need_no_queue(self):
        app = self.app()
        with app.producer_or_acquire() as producer:
            exchange = Broadcast("everybody").exchange
            with self.assertLogs("disque", "WARNING") as logged:
                app.send_task("reload", exchange=exchange, routing_key="any", declare=[exchange], producer=producer)
            self.assertIn("is dropped", logged.output[0])
            producer.publish({"task": "laundry"}, exchange="chores", routing_key="nobody")
