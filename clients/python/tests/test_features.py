"""The typed methods, in both clients, and the pytest fixtures."""

import asyncio
import contextlib
import dataclasses
import inspect
import pathlib
import pickle
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor

import disque
from disque import asyncio as aio
from disque.testing import TemporaryServer
from servers import PATIENCE, eventually
from support import ServerTest


class Blocking(ServerTest):
    def setUp(self):
        self.node = self.server()
        self.disque = self.open(self.node)

    def open(self, server):
        return self.client(server)

    def test_add_many(self):
        ids = self.disque.add_many("q", iter(["a", b"\xff", "BODIES"]), attributes={"BODIES": "1"}, priority=2)
        jobs = self.disque.fetch("q", count=9)
        self.assertEqual([(job.id, job.body) for job in jobs], list(zip(ids, [b"a", b"\xff", b"BODIES"], strict=True)))
        self.assertEqual(jobs[0].attributes, {"BODIES": "1"})
        self.assertEqual(self.disque.add_many("q", []), [])
        self.assertRaises(TypeError, self.disque.add_many, "q", "one body")
        self.assertRaises(disque.QueueFull, self.disque.add_many, "q", ["a", "b"], max_len=1)
        self.assertEqual(self.disque.length("q"), 0)

    def test_prepared_job_follows_its_block(self):
        with self.disque.prepared("q", "committed") as id:
            self.assertEqual(self.disque.length("q"), 0)
        with self.assertRaises(KeyError), self.disque.prepared("q", "rolled back") as cancelled:
            raise KeyError
        self.assertEqual([job.id for job in self.disque.fetch("q", count=9)], [id])
        self.assertEqual(self.disque.show(cancelled)["ended"], "cancelled")
        self.assertRaises(ValueError, self.disque.prepared("q", "x", key="k").__enter__)

    def test_commit_of_an_ended_job_is_reported(self):
        has_expired = self.assertRaisesRegex(disque.CommitUnconfirmed, r"\(expired\), so add it again")
        with has_expired, self.disque.prepared("q", "x", check_after=1, ttl=2, keep=60) as id:
            self.disque.wait(id, timeout=PATIENCE)
        is_cancelled = self.assertRaisesRegex(disque.CommitUnconfirmed, r"\(cancelled\), so add it again")
        with is_cancelled, self.disque.prepared("q", "x") as id:
            self.disque.cancel(id)
        with self.assertNoLogs("disque"), self.disque.prepared("q", "x") as id:
            self.disque.enqueue(id)

    def test_prepared_job_is_left_to_its_status_check(self):
        with self.assertRaises(disque.CommitUnconfirmed), self.disque.prepared("q", "x", check_after=0.1) as id:
            [check] = self.disque.fetch("q.check", timeout=PATIENCE)
            self.node.kill()
        self.assertEqual(check.attributes["prepared-job"], id)

    def test_schedules(self):
        self.disque.set_schedule("report", "q", b"\xff", cron="0 9 1 1 *", tz="Europe/Berlin", missed="skip", retry=5)
        self.disque.set_schedule("tick", "ticks", "x", every=3600)
        self.disque.pause_schedule("tick")
        report, tick = self.disque.schedules()
        self.assertEqual((report.body, report.next_run.hour, report.options), (b"\xff", 9, {"retry": 5}))
        self.assertEqual((report.paused, report.missed, tick.paused), (False, "skip", True))
        self.disque.resume_schedule("tick")
        self.assertFalse(self.disque.schedule("tick").paused)
        self.assertEqual(self.disque.run_schedule("report"), self.disque.fetch("q")[0].id)
        self.assertEqual([self.disque.delete_schedule("tick") for _ in range(2)], [True, False])
        self.assertIsNone(self.disque.schedule("tick"))
        self.assertRaises(ValueError, self.disque.set_schedule, "neither", "q", "x")

    def test_policy(self):
        self.disque.set_policy("q*", backoff=(0.5, 60), max_deliveries=3, fair=True, rate="5/s")
        policy = self.disque.policy("q1")
        values = [policy[name] for name in ("backoff", "max_deliveries", "fair", "rate")]
        self.assertEqual(values, ["500ms..1m", "3", "yes", "5/s"])
        self.assertEqual(self.disque.delete_policy("q*", "max_deliveries"), 1)
        self.assertRaises(disque.Refused, self.disque.set_policy, "q", colour="red")
        self.assertLessEqual(disque.Policy.__annotations__.keys(), policy.keys())

    def test_timed_pause(self):
        self.disque.pause_for("q", 3600, direction="in")
        self.assertRaises(disque.QueuePaused, self.disque.add, "q", "x")
        self.disque.add("other", "x")
        self.disque.pause_for("other", 0.05)
        self.assertEqual(self.disque.fetch("other", timeout=PATIENCE)[0].body, b"x")

    def test_overflow_by_deadline_behind_a_body_filter(self):
        self.disque.set_policy("q", max_length=1, overflow="drop-expiring")
        self.disque.bind("t", "q", where="BODY(n) = 1 OR BODY(n) = 2")
        for n, ttl in [(1, 900), (2, 300), (3, 9000)]:
            self.disque.add("t", f'{{"n": {n}}}', ttl=ttl)
        self.assertEqual([job.body for job in self.disque.fetch("q", count=9)], [b'{"n": 1}'])

    def test_topics(self):
        self.disque.bind("orders", "all")
        self.disque.bind("orders", "large", where="total > 100")
        expected = [disque.Binding("orders", "all"), disque.Binding("orders", "large", "total > 100")]
        self.assertEqual(self.disque.bindings("orders"), expected)
        self.disque.add("orders", "x", attributes={"total": "7"})
        self.assertEqual([job.queue for job in self.disque.fetch("large", "all", count=9)], ["all"])
        self.assertEqual([self.disque.unbind("orders", "all") for _ in range(2)], [True, False])

    def test_dead_letters_of_all_nodes(self):
        nodes = self.cluster()
        for number, node in enumerate(nodes):
            client = self.client(node)
            client.set_policy("*", dead_queue="shared")
            for queue in ("q", "other", "other"):
                id = client.add(queue, f"body{number}", attributes={"n": str(number)}, replicate=1)
                client.fetch(queue)
                client.nack(id, dead=True, reason="broken")
        client = self.open(nodes[0])
        eventually(lambda: len(client.dead_letters("q")) == 3, "all are listed")
        wary = self.client(nodes[0])
        eventually(lambda: len(wary.dead_letters("q")) == 3, "it knows all nodes")
        for node in wary._core.pool.topology.nodes:
            wary._core.pool.topology.mark_failed(node.address)
        self.assertEqual(len(wary.dead_letters("q")), 3, "nodes that have just come back are asked too")
        [last] = client.dead_letters("q", count=1)
        expected = ("q", b"body2", {"n": "2"}, "rejected", 1, "broken")
        self.assertEqual(dataclasses.astuple(last)[1:-1], expected)
        self.assertEqual(client.redrive("q", find="body1"), 1)
        self.assertEqual(client.fetch("q", timeout=PATIENCE)[0].body, b"body1")

    def test_history_is_found_at_any_node(self):
        nodes = self.cluster()
        owner = self.client(nodes[2])
        id = owner.add("q", "x", replicate=1, retry=60)
        client = self.open(nodes[0])
        self.assertEqual(client.history(id), [])
        owner.fetch("q", lease=0.01)
        owner.fetch("q", timeout=PATIENCE)
        owner.nack(id, dead=True, reason="broken")
        eventually(lambda: client.dead_letters("q"), "it is listed")
        [letter] = client.dead_letters("q")
        history = client.history(letter.id)
        entries = [(each.attempt, each.cause, each.reason) for each in history]
        self.assertEqual(entries, [(1, "timeout", None), (2, "nack", "broken")])
        self.assertLessEqual(letter.failed_at.year - history[0].failed_at.year, 1)
        self.assertIsNone(client.history("D-00000000-000000000000000000000000-05a1"))

    def test_a_barrier_follows_its_batch(self):
        self.disque.set_policy("q", group_in_flight=0)
        members = self.disque.add_many("q", ["a", "b"], group="run")
        self.disque.add("q", "finish", group="run", barrier=True, attributes={"barrier": "1"}, key="finish")
        self.assertEqual([job.id for job in self.disque.fetch("q", count=9)], members)
        self.disque.ack(members[0])
        self.assertEqual(self.disque.fetch("q", timeout=0), [])
        self.disque.ack(members[1])
        [job] = self.disque.fetch("q", timeout=PATIENCE)
        self.assertEqual((job.body, job.attributes), (b"finish", {"barrier": "1"}))
        self.assertRaisesRegex(disque.Refused, "GROUP", self.disque.add, "q", "x", barrier=True)

    def test_call_raises_for_a_job_that_failed(self):
        other = self.client(self.node)
        for reason, end in (("dead", lambda id: other.nack(id, dead=True)), ("cancelled", other.cancel)):
            with ThreadPoolExecutor() as threads, self.assertRaises(disque.JobFailed) as caught:
                threads.submit(lambda end=end: end(other.fetch("q", timeout=PATIENCE)[0].id))
                self.disque.call("q", "x", timeout=PATIENCE)
            self.assertEqual(pickle.loads(pickle.dumps(caught.exception)).reason, reason)


class Synchronous:
    """Runs the methods of the asyncio client to completion."""

    def __init__(self, client, loop):
        self.client, self.run = client, loop.run_until_complete

    def __getattr__(self, name):
        return lambda *arguments, **options: self.run(getattr(self.client, name)(*arguments, **options))

    @contextlib.contextmanager
    def prepared(self, *arguments, **options):
        context = self.client.prepared(*arguments, **options)
        id = self.run(context.__aenter__())
        try:
            yield id
        except Exception:
            self.run(context.__aexit__(*sys.exc_info()))
            raise
        self.run(context.__aexit__(None, None, None))


class Asyncio(Blocking):
    def open(self, server):
        client = Synchronous(aio.Disque(server.address), self.enter(contextlib.closing(asyncio.new_event_loop())))
        self.addCleanup(client.close)
        return client

    def test_both_clients_have_the_same_methods(self):
        def methods(kind):
            public = {name: value for name, value in vars(kind).items() if not name.startswith("_")}
            return {name: inspect.signature(value).parameters for name, value in public.items()}

        self.assertEqual(methods(aio.Disque), methods(disque.Disque))


class TestHelpers(ServerTest):
    def test_the_pytest_example_of_the_readme_passes(self):
        readme = pathlib.Path(__file__).parents[1].joinpath("README.md").read_text()
        [example] = [block.split("```")[0] for block in readme.split("```python\n") if block.startswith("def test_")]
        directory = pathlib.Path(self.enter(tempfile.TemporaryDirectory()))
        # Twice, since each test must get an empty server.
        (directory / "test_example.py").write_text(example + example.replace("def test_", "def test_again_"))
        result = subprocess.run([sys.executable, "-m", "pytest"], cwd=directory, capture_output=True, text=True)
        self.assertIn("2 passed", result.stdout)

    def test_temporary_server_takes_options_and_cleans_up(self):
        with TemporaryServer("--maxmemory", "7mb") as server:
            self.assertEqual(self.client(server).command("CONFIG", "GET", "maxmemory")[1], b"%d" % (7 << 20))
        self.assertFalse(server.directory.exists())
        self.assertRaisesRegex(RuntimeError, "no-such-option", TemporaryServer, "--no-such-option", "1")
