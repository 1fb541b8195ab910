"""A forked child gets its own connections and leaves the parent's connections and jobs alone."""

import asyncio
import contextlib
import functools
import gc
import signal
import threading

import kombu
from celery import Celery
from disque import Disque, Worker
from disque import asyncio as aio
from servers import PATIENCE, eventually
from support import FORK, ServerTest


class PlainConnections(ServerTest):
    def url(self):
        return f"disque://{self.server().address}"

    def test_children_get_their_own_replies(self):
        def add_jobs(child):
            for number in range(50):
                body = f"{child}-{number}"
                self.assertEqual(client.show(client.add("q", body))["body"], body)
            with client:
                return client.command("CLIENT", "ID")

        with Disque(self.url()) as client:
            parent = client.command("CLIENT", "ID")
            children = [self.fork(functools.partial(add_jobs, child)) for child in range(4)]
            self.assertEqual(len({parent, *(result() for result in children)}), 5)
            self.assertEqual(client.command("CLIENT", "ID"), parent)

    def check_asyncio_parent_survives(self, in_child):
        clients = [aio.Disque(self.url())]

        async def main():
            parent = await clients[0].command("CLIENT", "ID")
            self.assertNotEqual(self.fork(lambda: asyncio.run(in_child(clients)))(), parent)
            self.assertEqual(await clients[0].command("CLIENT", "ID"), parent)
            await clients[0].close()

        asyncio.run(main())

    def test_child_uses_asyncio_client(self):
        self.check_asyncio_parent_survives(lambda clients: clients[0].command("CLIENT", "ID"))

    def test_child_closes_asyncio_client(self):
        self.check_asyncio_parent_survives(lambda clients: clients[0].close())

    def test_child_garbage_collects_asyncio_client(self):
        async def collect(clients):
            clients.clear()
            gc.collect()

        self.check_asyncio_parent_survives(collect)

    def test_child_does_not_keep_a_connection_open(self):
        url = self.url()

        async def main():
            async with aio.Disque(url) as client:
                await client.command("CLIENT", "SETNAME", "parent")
                self.fork(signal.pause)

        asyncio.run(main())
        with Disque(url) as client:
            eventually(lambda: b"name=parent" not in client.command("CLIENT", "LIST"), "the connection closes")

    def test_celery_transport_and_backend_reconnect(self):
        url = self.url()
        with Celery(broker=url, backend=url) as app, app.connection() as connection:
            owners = [connection.default_channel, app.backend]

            def ids():
                return {owner.disque.command("CLIENT", "ID") for owner in owners}

            parent = ids()
            self.assertFalse(self.fork(ids)() & parent)
            self.assertEqual(ids(), parent)

    def test_closing_the_transport_does_not_requeue_the_parents_messages(self):
        with kombu.Connection(self.url()) as connection:
            queue = connection.SimpleQueue("q")
            queue.put("held")
            message = queue.get(timeout=PATIENCE)
            self.fork(connection.close)()
            self.assertEqual(queue.qsize(), 0)
            self.assertEqual(self.fork(lambda: connection.transport.leases.held)(), {})
            message.ack()

    def test_closing_the_transport_does_not_read_the_parents_reply(self):
        self.keep_getjob_open()
        with kombu.Connection(self.url()) as connection:
            queue = connection.SimpleQueue("q")
            queue.consumer.consume()
            with contextlib.suppress(TimeoutError):
                connection.drain_events(timeout=0)
            queue.put("pending")
            eventually(lambda: queue.qsize() == 0, "the server answers the open GETJOB")
            self.fork(connection.close)()
            self.assertEqual(queue.qsize(), 0)
            self.assertEqual(queue.get(timeout=PATIENCE).payload, "pending")


class TlsConnections(PlainConnections):
    def url(self):
        self.trust_test_ca()
        return f"disques://{self.tls_server().address}"


class ProcessState(ServerTest):
    def test_transport_lock_held_at_the_fork(self):
        with kombu.Connection(f"disque://{self.server().address}") as connection:
            connection.connect()
            with connection.transport._closed._cond:
                self.fork(connection.close)()

    def test_worker_lock_held_at_the_fork(self):
        worker = Worker(self.server().address)
        with worker._stopping._cond:
            self.fork(worker.stop)()

    def test_worker_in_a_child_does_not_nack_the_parents_jobs(self):
        address = self.server().address
        worker = Worker(address, threads=1)
        started, finish = threading.Event(), threading.Event()
        worker.on("q")(lambda job: (started.set(), finish.wait()))
        thread = threading.Thread(target=worker.run)
        thread.start()
        for cleanup in (thread.join, worker.stop, finish.set):
            self.addCleanup(cleanup)
        with Disque(address) as client:
            job = client.add("q", "x")
            self.assertTrue(started.wait(PATIENCE))
            self.fork(lambda: (worker.stop(), worker.run()))()
            self.assertEqual(client.show(job)["nacks"], 0)

    def check_handler_can_terminate_its_child(self, run_worker):
        def handler(job):
            ready = FORK.Event()
            child = FORK.Process(target=lambda: (ready.set(), threading.Event().wait()))
            child.start()
            ready.wait(PATIENCE)
            child.terminate()
            child.join(PATIENCE / 2)
            child.kill()
            return str(child.exitcode)

        address = self.server().address
        self.fork(lambda: run_worker(address, handler))
        with Disque(address) as client:
            # The second call shows that the signal did not stop the worker.
            for _ in range(2):
                self.assertEqual(client.call("q", "x", timeout=PATIENCE), b"%d" % -signal.SIGTERM)

    def test_handler_can_terminate_its_child(self):
        def run_worker(address, handler):
            worker = Worker(address, threads=1)
            worker.on("q")(handler)
            worker.run()

        self.check_handler_can_terminate_its_child(run_worker)

    def test_asyncio_handler_can_terminate_its_child(self):
        def run_worker(address, handler):
            worker = aio.Worker(address, tasks=1)
            worker.on("q")(lambda job: asyncio.to_thread(handler, job))
            asyncio.run(worker.run())

        self.check_handler_can_terminate_its_child(run_worker)
