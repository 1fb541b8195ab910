"""`take_limit`, `charge_limit` and `limit`."""

import asyncio
from datetime import timedelta

import disque
from disque import asyncio as aio
from disque.testing import capture
from relay import Relay
from support import ServerTest

HOUR, DAY = 3600, 86_400


class LimitMethods(ServerTest):
    def setUp(self):
        self.node = self.server()
        self.disque = self.client(self.node)
        self.disque.set_policy("llm", cost_rate="1000/d")

    def test_take_returns_the_wait_or_refuses_until_a_refund(self):
        self.assertEqual(self.disque.take_limit("llm/acme", cost=100), 0)
        self.disque.charge_limit("llm", 400)
        with self.assertRaises(disque.Limited) as refusal:
            self.disque.take_limit("llm", within=0.5)
        self.assertTrue(HOUR < refusal.exception.retry_after < DAY, refusal.exception)
        self.assertTrue(HOUR < self.disque.take_limit("llm", within=timedelta(days=1)) < DAY)
        self.disque.charge_limit("llm", -600)
        self.assertEqual(self.disque.take_limit("llm"), 0)

    def test_a_limit_shows_its_values_and_its_queues(self):
        self.disque.set_policy("api", rate="5/30s", in_flight=4, burst=60.5, weight=3)
        self.disque.set_policy("embed", limit="api")
        self.disque.add("embed", "x", cost=7)
        self.disque.fetch("embed")
        limit = self.disque.limit("api")
        self.assertEqual(
            (limit.name, limit.rate, limit.cost_rate, limit.in_flight, limit.burst, limit.weight, limit.tasks),
            ("api", "5/30s", None, 4, 60.5, 3, ("embed",)),
        )
        self.assertEqual((limit.running, limit.active_queues, limit.waiting_queues), (1, 1, 0))
        self.assertEqual(limit.queues, (disque.LimitQueue("embed", 1, limit.calls, limit.cost, False),))
        self.assertIsNone(self.disque.limit("unknown"))

    def test_the_asyncio_client_has_the_same(self):
        async def use():
            async with aio.Disque(self.node.address) as client:
                self.assertEqual(await client.take_limit("llm", cost=900), 0)
                await client.charge_limit("llm", 600)
                with self.assertRaises(disque.Limited):
                    await client.take_limit("llm")
                self.assertLess((await client.limit("llm")).cost_level, 0)

        asyncio.run(use())

    def test_only_get_is_resent(self):
        relay = self.enter(Relay(self.node.port))
        for sendings, reply, call in [
            (1, rb"^:0\r\n$", lambda client: client.take_limit("llm")),
            (1, rb"^\+OK\r\n$", lambda client: client.charge_limit("llm", 1)),
            (3, rb"(?s)^.*cost-level.*", lambda client: client.limit("llm")),
        ]:
            client, relay.replacements = self.client(relay), {}
            client.limit("unknown")
            before, relay.replacements = self.calls(), {reply: b"?"}
            self.assertRaises(disque.ReplyLost, call, client)
            self.assertEqual(self.calls() - before, sendings, reply)

    def test_a_capture_checks_the_arguments_and_uses_nothing(self):
        with capture():
            self.assertEqual(self.disque.take_limit("llm", cost=5000), 0)
            self.disque.charge_limit("llm", 5000)
            self.assertRaises(TypeError, self.disque.take_limit, "llm", cost=1.5)
            self.assertRaises(TypeError, self.disque.charge_limit, "llm", -1.5)
            self.assertRaises(ValueError, self.disque.take_limit, "llm", within=-1)
        self.assertEqual(self.calls(), 0)

    def calls(self):
        info = self.disque.command("INFO", "commandstats").decode().splitlines()
        return sum(int(line.split("=")[1].split(",")[0]) for line in info if "cmdstat_limit" in line)
