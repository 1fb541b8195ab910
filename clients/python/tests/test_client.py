"""The clients, blocking and asyncio, on real servers."""

import asyncio
import socket
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

import disque
from disque import asyncio as disque_asyncio
from servers import Server, cluster, eventually


class Blocking(unittest.TestCase):
    def setUp(self) -> None:
        self.server = Server()
        self.addCleanup(self.server.remove)
        self.disque = disque.Disque(self.server.address)
        self.addCleanup(self.disque.close)

    def test_a_job_goes_through_its_life(self) -> None:
        id = self.disque.add("q", "body", retry=600, attributes={"tenant": "blue"})
        self.assertEqual(self.disque.length("q"), 1)
        [job] = self.disque.fetch("other", "q")
        self.assertEqual((job.id, job.queue, job.body, job.attempt), (id, "q", b"body", 1))
        self.assertIn(job.attributes, ({"tenant": "blue"}, {}))  # old servers have none
        self.assertEqual(self.disque.working(id), 600)
        self.assertEqual(self.disque.nack(id, reason="no"), 1)
        [job] = self.disque.fetch("q")
        self.assertEqual((job.nacks, job.attempt), (1, 2))
        self.assertEqual(self.disque.show(id)["queue"], "q")
        self.assertEqual(self.disque.ack(id), 1)
        self.assertIsNone(self.disque.show(id))
        self.assertEqual(self.disque.fetch("q", timeout=0), [])

    def test_an_urgent_group_goes_first_and_its_late_worker_is_fenced(self) -> None:
        self.disque.add("q", "plain")
        id = self.disque.add("q", "urgent", group="g", priority=1)
        [late] = self.disque.fetch("q")
        self.disque.nack(id, token=late.token)
        [job] = self.disque.fetch("q")
        with self.assertRaises(disque.Stale):
            self.disque.ack(id, token=late.token)
        self.assertEqual((job.id, self.disque.ack(id, token=job.token)), (id, 1))

    def test_a_worker_says_how_long_it_needs(self) -> None:
        id = self.disque.add("q", "x", retry=600)
        [job] = self.disque.fetch("q", lease=0.2)
        [job] = self.disque.fetch("q", lease=30)
        self.assertEqual((job.id, job.attempt, self.disque.working(id, lease=90)), (id, 2, 90))

    def test_a_delayed_job_comes_in_time_and_a_wait_ends(self) -> None:
        begin = time.monotonic()
        self.disque.add("q", b"\xff\x00", delay=0.3)
        self.assertEqual(self.disque.fetch("other", timeout=0.05), [])
        [job] = self.disque.fetch("q", timeout=None)
        self.assertEqual(job.body, b"\xff\x00")
        # The server counts whole milliseconds.
        self.assertGreaterEqual(time.monotonic() - begin, 0.299)

    def test_a_key_makes_it_safe_to_add_again(self) -> None:
        first = self.disque.add("q", "one", key="invoice-7")
        self.assertEqual(self.disque.add("q", "two", key="invoice-7"), first)
        self.assertEqual(self.disque.length("q"), 1)
        self.assertNotEqual(self.disque.add("q", "three", key="invoice-7", replace=True), first)
        [job] = self.disque.fetch("q")
        self.assertEqual(job.body, b"three")
        self.assertEqual(self.disque.cancel(job.id), 1)

    def test_whoever_waits_hears_how_a_job_ended(self) -> None:
        id = self.disque.add("sums", "6 7", keep=60)
        self.assertEqual(self.disque.wait(id, timeout=0.01)[0].state, "open")
        self.disque.complete(id, "13")
        self.assertEqual(self.disque.wait(id), [disque.End(id, "done", "acknowledged", b"13")])

        def work() -> None:
            [job] = self.disque.fetch("sums")
            self.disque.complete(job.id, str(sum(map(int, job.text.split()))))

        worker = threading.Thread(target=work)
        worker.start()
        self.assertEqual(self.disque.call("sums", "1 2"), b"3")
        worker.join()
        self.assertRaisesRegex(TimeoutError, "wait longer or cancel it", self.disque.call, "sums", "nobody", timeout=0.05)

    def test_a_call_fails_if_its_job_is_lost(self) -> None:
        with ThreadPoolExecutor() as threads, disque.Disque(self.server.address, rounds=20) as caller:
            call = threads.submit(caller.call, "q", "x", timeout=600)
            eventually(lambda: b"blocked_clients:1" in self.disque.command("INFO"), "the call waits")
            self.server.kill()
            self.server.start()
            self.assertRaisesRegex(disque.JobFailed, "unknown", call.result)

    def test_refusals_have_types(self) -> None:
        self.disque.add("q", "x")
        with self.assertRaises(disque.QueueFull):
            self.disque.add("q", "x", max_len=1)
        with self.assertRaises(disque.NotEnoughCopies):
            self.disque.add("q", "x", replicate=3, timeout=0.05)
        with self.assertRaises(disque.BadJobId):
            self.disque.ack("nonsense")
        self.disque.command("PAUSE", "q", "in")
        with self.assertRaises(disque.QueuePaused):
            self.disque.add("q", "x")
        with socket.socket() as deaf, self.assertRaises(disque.Unreachable) as raised:
            deaf.bind(("127.0.0.1", 0))
            address = f"127.0.0.1:{deaf.getsockname()[1]}"
            disque.Disque(address, rounds=2).fetch("q")
        self.assertIn(address, str(raised.exception))

    def test_passwords_travel_in_the_address(self) -> None:
        locked = Server("--requirepass", "a/b@c")
        self.addCleanup(locked.remove)
        with disque.Disque(f"disque://:a%2Fb%40c@{locked.address}") as client:
            self.assertEqual(client.length("q"), 0)
        for wrong, remedy in ((locked.address, "Put the login into the URL"), (f"disque://:no@{locked.address}", "is the password right")):
            with self.assertRaisesRegex(disque.AccessDenied, remedy):
                disque.Disque(wrong).length("q")

    def test_threads_share_a_client(self) -> None:
        waiting = [threading.Thread(target=lambda: self.disque.ack(self.disque.fetch("q")[0].id)) for _ in range(20)]
        for thread in waiting:
            thread.start()
        for number in range(20):
            self.disque.add("q", str(number))
        for thread in waiting:
            thread.join()
        self.assertEqual(self.disque.length("q"), 0)

    def test_a_server_that_was_restarted_is_found_again(self) -> None:
        self.disque.add("q", "x")
        self.server.kill()
        self.server.start()
        self.assertEqual(len(self.disque.add("q", "x")), 40)


class LostReplies(unittest.TestCase):
    def test_an_add_whose_reply_was_lost_is_not_sent_again(self) -> None:
        adds = []

        def serve(listener: socket.socket) -> None:
            while True:
                connection, _ = listener.accept()
                while request := connection.recv(4096):
                    if b"ADDJOB" in request:
                        adds.append(request)
                        connection.close()
                        break
                    # The greeting, and what the library says about itself.
                    connection.sendall(b"*2\r\n:1\r\n$1\r\na\r\n" * request.count(b"HELLO") if b"$5\r\nHELLO" in request else b"+OK\r\n" * request.count(b"*"))

        with socket.create_server(("127.0.0.1", 0)) as listener:
            threading.Thread(target=serve, args=(listener,), daemon=True).start()
            client = disque.Disque(f"127.0.0.1:{listener.getsockname()[1]}")
            with self.assertRaises(disque.ReplyLost):
                client.add("q", "x")
        self.assertEqual(len(adds), 1)


class Cluster(unittest.TestCase):
    def test_another_node_is_found_when_one_dies_or_leaves(self) -> None:
        nodes = cluster(3)
        for node in nodes:
            self.addCleanup(node.remove)
        with disque.Disque(nodes[0].address, refresh=0) as client:
            client.add("q", "x")
            nodes[0].kill()
            client.add("q", "x", replicate=1)
            with disque.Disque(nodes[1].address) as other:
                other.command("CLUSTER", "LEAVING", "yes")
            eventually(lambda: client.add("q", "x", replicate=1)[2:10] == _start_of(nodes[2]), "it uses the last node")


def _start_of(server: Server) -> str:
    with disque.Disque(server.address) as client:
        return client.command("CLUSTER", "MYID").decode()[:8]


class Asyncio(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        self.server = Server()
        self.addCleanup(self.server.remove)
        self.disque = disque_asyncio.Disque(self.server.address)
        self.addAsyncCleanup(self.disque.close)

    async def test_a_job_goes_through_its_life(self) -> None:
        id = await self.disque.add("q", "body", retry=600)
        [job] = await self.disque.fetch("q")
        self.assertEqual((job.id, job.body), (id, b"body"))
        self.assertEqual(await self.disque.nack(id, delay=0), 1)
        [job] = await self.disque.fetch("q")
        self.assertEqual(await self.disque.working(id), 600)
        self.assertEqual(await self.disque.ack(id), 1)
        self.assertEqual(await self.disque.fetch("q", timeout=0.05), [])
        with self.assertRaises(disque.BadJobId):
            await self.disque.ack("nonsense")

    async def test_tasks_share_a_client(self) -> None:
        waiting = [asyncio.create_task(self.disque.fetch("q")) for _ in range(50)]
        await asyncio.gather(*(self.disque.add("q", str(number)) for number in range(50)))
        bodies = {job.text for [job] in await asyncio.gather(*waiting)}
        self.assertEqual(len(bodies), 50)

    async def until_blocked(self, count: int) -> None:
        with disque.Disque(self.server.address) as observer:
            await asyncio.to_thread(eventually, lambda: (observer.queue("q") or {}).get("blocked", 0) == count, f"{count} wait")

    async def test_a_wait_that_was_cancelled_takes_no_job(self) -> None:
        waiting = asyncio.create_task(self.disque.fetch("q"))
        await self.until_blocked(1)
        waiting.cancel()
        await asyncio.gather(waiting, return_exceptions=True)
        await self.until_blocked(0)
        await self.disque.add("q", "x")
        self.assertEqual(len(await self.disque.fetch("q")), 1)

    async def test_a_server_that_was_restarted_is_found_again(self) -> None:
        await self.disque.add("q", "x")
        self.server.kill()
        self.server.start()
        await asyncio.sleep(0.01)
        self.assertEqual(len(await self.disque.add("q", "x")), 40)


if __name__ == "__main__":
    unittest.main()
