"""Connections: their number, pipelining, frozen nodes and TLS."""

import asyncio
import contextlib
import gc
import pathlib
import shutil
import signal
import ssl
import tempfile
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import disque
import redis
from disque import asyncio as aio
from disque._connection._protocol import Request
from disque._worker._lease import Lease
from servers import PATIENCE, eventually
from support import ServerTest, pem, statistic


class Pipelining(ServerTest):
    def setUp(self):
        self.node = self.server()
        self.observer = self.client(self.node)
        self.before = self.connections()

    def connections(self):
        return statistic(self.observer, "stats", "total_connections_received")

    def check_jobs(self, ids):
        jobs = self.observer.fetch("q", count=len(ids) + 1)
        self.assertEqual({job.id: job.text for job in jobs}, {id: str(number) for number, id in enumerate(ids)})
        self.assertLessEqual(self.connections() - self.before, 8)

    def test_a_call_with_no_connection_to_share_tries_twice_at_a_limit(self):
        self.observer.command("ACL", "SETUSER", "shop", "on", ">secret", "~shop.*", "+@all")
        self.observer.command("QCONF", "SET", "shop.*", "tenant-max-connections", 1)
        first, second = (self.enter(disque.Disque(f"disque://shop:secret@{self.node.address}")) for _ in range(2))
        first.length("shop.q")
        self.assertRaisesRegex(disque.Unreachable, "tenant-max-connections", second.length, "shop.q")
        self.assertEqual(self.connections() - self.before, 1 + 2)

    def test_concurrent_tasks_share_a_few_connections(self):
        async def main():
            async with aio.Disque(self.node.address) as client:
                return await asyncio.gather(*(client.add("q", str(number)) for number in range(3000)))

        self.check_jobs(asyncio.run(main()))

    def test_concurrent_threads_share_a_few_connections(self):
        client = self.client(self.node)
        self.observer.command("CLIENT", "PAUSE", 300)
        with ThreadPoolExecutor(100) as threads:
            self.check_jobs(list(threads.map(lambda number: client.add("q", str(number)), range(1000))))

    def test_errors_and_cancellations_stay_with_their_caller(self):
        async def main():
            async with aio.Disque(self.node.address, pool_size=1) as client:
                calls = [client.add("q", "0"), client.ack("bad"), client.add("q", None), client.length("q")]
                tasks = [asyncio.create_task(call) for call in (*calls, client.add("q", "1"))]
                await asyncio.sleep(0)
                await asyncio.sleep(0)
                tasks[3].cancel()
                return await asyncio.gather(*tasks, return_exceptions=True)

        first, *errors, second = asyncio.run(main())
        self.assertEqual(list(map(type, errors)), [disque.BadJobId, redis.DataError, asyncio.CancelledError])
        self.check_jobs([first, second])

    def test_concurrent_calls_share_a_few_connections(self):
        async def main():
            async with aio.Disque(self.node.address) as client:
                calls = asyncio.gather(*(client.call("q", str(number), timeout=PATIENCE) for number in range(300)))
                while not calls.done():
                    jobs = await client.fetch("q", count=100, timeout=0.1)
                    await asyncio.gather(*(client.complete(job.id, job.body) for job in jobs))
                return await calls

        self.assertEqual(asyncio.run(main()), [b"%d" % number for number in range(300)])
        self.assertLessEqual(self.connections() - self.before, 2 * 8 + 1)

    def test_a_bad_id_does_not_fail_other_waits(self):
        id = self.observer.add("q", "x")

        async def main():
            async with aio.Disque(self.node.address) as client:
                waits = [client.wait(each, timeout=0.2) for each in (*[id] * 70, "bad", id)]
                return await asyncio.gather(*waits, return_exceptions=True)

        ends = asyncio.run(main())
        self.assertIsInstance(ends.pop(70), disque.BadJobId)
        self.assertEqual(ends, [[disque.End(id, "open")]] * 71)


class FrozenNode(ServerTest):
    def test_idle_connections_to_a_frozen_node_are_not_tried_in_turn(self):
        nodes = self.cluster()
        client, observer = self.client(nodes[0]), self.client(nodes[0])
        with ThreadPoolExecutor(6) as threads:
            for _ in range(6):
                threads.submit(client.fetch, "idle", timeout=PATIENCE)
            eventually(lambda: (observer.queue("idle") or {}).get("blocked") == 6, "six connections are open")
            for _ in range(6):
                observer.add("idle", "x")
        # Not earlier, or a stall of the node would move the client to another.
        client._core.pool.reply_timeout = 1
        nodes[0].process.send_signal(signal.SIGSTOP)
        self.assertIsNone(client.queue("q"))
        client.add("q", "x", replicate=1)

    def test_a_lease_survives_a_node_that_forwards_its_renewal_to_a_frozen_holder(self):
        # A lease that the frozen node has not announced yet ends when its jobs fail over.
        nodes = self.cluster("--cluster-takeover-timeout", "15000")
        first, client = self.client(nodes[0]), self.client(nodes[1])
        jobs = []

        def add_jobs():
            for _ in range(40):
                first.add("q", "x", replicate=2, retry=600)
            jobs.extend(job for job in first.fetch("q", count=40) if not client.show(job.id))
            return jobs

        # While the third node is slow, the second gets a replica of every job.
        eventually(add_jobs, "the second node lacks a job")
        nodes[0].process.send_signal(signal.SIGSTOP)
        # The other holder takes the job over for the command, long before the frozen node has failed.
        for job in jobs[:3]:
            self.assertIsNone(client._run(Lease(job, 0).renew(client._core)))

    def test_a_large_write_to_a_frozen_node_times_out(self):
        server = self.server()

        async def main():
            async with aio.Disque(server.address, reply_timeout=1) as client:
                await client.length("q")
                server.process.send_signal(signal.SIGSTOP)
                await asyncio.wait_for(client.add("q", b"x" * 20_000_000, timeout=0.1), PATIENCE)

        self.assertRaises(disque.ReplyLost, asyncio.run, main())


class Replies(ServerTest):
    def test_a_reply_that_the_end_of_a_tls_connection_follows_is_read(self):
        self.trust_test_ca()
        client = self.enter(disque.Disque(f"disques://{self.tls_server().address}"))
        link, request = client._run(client._core.pool.acquire()), Request(["QUIT"], PATIENCE)
        self.addCleanup(client._core.pool.drop, link)
        client._wire.send(link.connection, request.payload)
        eventually(lambda: statistic(client, "clients", "connected_clients") == 1, "the server has hung up")
        self.assertTrue(client._wire.receive(link.connection, request, PATIENCE))
        self.assertEqual(request.result(), b"OK")

    def test_each_kind_of_word_is_sent_as_its_value(self):
        client = self.client(self.server())
        words = ["ä", 2**70, 1.5, signal.SIGINT, bytearray(b"a"), memoryview(b"abcd")[::2], b"x" * 300_000]
        sent = ["ä".encode(), b"%d" % 2**70, b"1.5", b"2", b"a", b"ac", words[-1]]
        self.assertEqual([client.command("ECHO", word) for word in words], sent)
        for word in (True, None):
            self.assertRaises(redis.DataError, client.command, "ECHO", word)

    def test_a_number_that_cannot_be_formatted_raises_instead_of_crashing(self):
        client = self.client(self.server())
        self.assertRaises(ValueError, client.command, "ECHO", 10**5000)
        self.assertEqual(client.command("ECHO", 1), b"1")


class MutualTls(ServerTest):
    def test_ca_and_client_certificate(self):
        address = self.tls_server(mutual=True).address

        async def with_asyncio(tls):
            async with aio.Disque(address, tls=tls, rounds=1) as client:
                await client.add("q", "x")

        def blocking(tls):
            with disque.Disque(address, tls=tls, rounds=1) as client:
                client.add("q", "x")

        for add in (blocking, lambda tls: asyncio.run(with_asyncio(tls))):
            for ca, name in (("authority", "client"), ("stranger", "client"), ("authority", "intruder")):
                is_valid = (ca, name) == ("authority", "client")
                with contextlib.nullcontext() if is_valid else self.assertRaises(disque.Unreachable):
                    add(disque.Tls(pem(f"{ca}.crt"), pem(f"{name}.crt"), pem(f"{name}.key")))

    def check_certificates_are_loaded_once(self, open_client, run):
        """The last connection of a client may end in a rolling restart. A renewed certificate must still be read."""
        server, folder = self.tls_server(mutual=True), pathlib.Path(self.enter(tempfile.TemporaryDirectory()))

        def install(name):
            return [shutil.copy(pem(f"{name}.{kind}"), folder / kind) for kind in ("crt", "key")]

        def adds():
            with contextlib.suppress(disque.Unreachable, disque.ReplyLost):
                return run(client.add("q", "x"))

        loads = self.enter(mock.patch("ssl.create_default_context", wraps=ssl.create_default_context))
        client = open_client(server.address, tls=disque.Tls(pem("authority.crt"), *install("client")), rounds=3)
        self.addCleanup(lambda: run(client.close()))
        self.assertTrue(adds())
        server.kill()
        self.assertFalse(adds())
        gc.collect()
        server.start()
        eventually(adds, "the client has reconnected")
        self.assertEqual(loads.call_count, 1)
        install("intruder")
        server.kill()
        server.start()
        self.assertFalse(adds() or adds())
        self.assertGreater(loads.call_count, 1)

    def test_the_blocking_client_loads_certificates_once(self):
        self.check_certificates_are_loaded_once(disque.Disque, lambda result: result)

    def test_the_asyncio_client_loads_certificates_once(self):
        loop = self.enter(contextlib.closing(asyncio.new_event_loop()))
        self.check_certificates_are_loaded_once(aio.Disque, loop.run_until_complete)

    def test_invalid_options_are_refused(self):
        self.assertRaisesRegex(ValueError, "ca is not the path", disque.Tls, ca=pem("missing.crt"))
        self.assertRaisesRegex(ValueError, "needs a certificate", disque.Tls, key=pem("client.key"))
