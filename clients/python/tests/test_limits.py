"""Costs and shared limits."""

import asyncio
import dataclasses
import tempfile
import unittest

import disque
from disque import asyncio as aio
from disque._tasks._chunks import Chunking
from disque.sqlalchemy import Outbox
from disque.testing import capture
from relay import Relay
from servers import PATIENCE, eventually
from sqlalchemy import MetaData, create_engine
from support import statistic
from workers import WorkerTest

#: A `chunk_wait` that no test outlasts.
NEVER = 600


@dataclasses.dataclass
class Piece:
    tokens: int


def summarize(text: str, copies: int = 2) -> None: ...


def tokens_of_text(words, times):
    return len(words) * times


def embed(pieces: list[Piece]) -> list[list[int] | Exception]:
    """The result of each job has the costs of its call."""
    return [[piece.tokens for piece in pieces]] * len(pieces)


def tokens_of_piece(piece):
    return piece.tokens


class WithoutServer(unittest.TestCase):
    def setUp(self):
        self.worker = disque.Worker()

    def test_bad_costs_are_refused(self):
        task = self.worker.task(summarize)
        returning = self.worker.task(queue="echo", cost=lambda cost: cost)(lambda cost: None)
        for cost, error, text in (
            (-1, ValueError, "from 0 to 4294967295, not -1"),
            (2**32, ValueError, "from 0 to 4294967295"),
            (1.5, TypeError, "not float; round it"),
            (True, TypeError, "an integer, not bool"),
            ("5", TypeError, "an integer, not str"),
        ):
            self.assertRaisesRegex(error, text, self.worker.task(queue="q", cost=cost), summarize)
            self.assertRaisesRegex(error, text, task.using, cost=cost)
            self.assertRaisesRegex(error, text, disque.Then, "q", "x", cost=cost)
            self.assertRaisesRegex(error, text, disque.Disque().add_many, "q", ["x"], costs=[cost])
            self.assertRaisesRegex(error, f"task echo .*{text}", returning.enqueue, cost)
            self.assertRaisesRegex(error, f"task echo .*{text}", returning.enqueue_many, [(1,), (cost,)])
        self.assertRaisesRegex(TypeError, "not NoneType", returning.enqueue, None)
        self.assertRaisesRegex(TypeError, "not function", task.using, cost=lambda: 1)
        self.assertRaisesRegex(ValueError, "not 1 for 2", disque.Disque().add_many, "q", ["x", "y"], costs=[1])
        self.assertRaisesRegex(ValueError, "cost or costs", disque.Disque().add_many, "q", ["x"], costs=[1], cost=1)

    def test_a_bad_chunk_cost_is_refused(self):
        for cost in (0, 2**32, 1.5, True, "10"):
            self.assertRaisesRegex(ValueError, "chunk_cost must be", self.worker.task, chunk=2, chunk_cost=cost)
        self.assertRaisesRegex(TypeError, "chunk_cost needs the option chunk", self.worker.task, chunk_cost=1)

    def test_a_capture_has_the_cost_of_each_job(self):
        task = self.worker.task(cost=tokens_of_text)(summarize)
        with capture() as captured:
            task.enqueue("abc")
            task.enqueue(copies=3, text="abc")
            task.enqueue_many([("a", 1), {"text": "ab"}], keys=["a", "b"])
            task.using(cost=0).enqueue("abc")
            task.using(cost=None).enqueue("abc")
        self.assertEqual([each.options.get("cost") for each in captured.enqueued], [6, 9, 1, 4, 0, None])

    def test_a_capture_keeps_its_calls_within_chunk_cost(self):
        task = self.worker.task(chunk=3, chunk_cost=10, cost=tokens_of_piece)(embed)
        with capture(eager=True):
            handles = task.enqueue_many(map(Piece, [4, 6, 1, 11, 0]))
            self.assertEqual([each.result() for each in handles], [[4, 6], [4, 6], [1], [11], [0]])


class Costs(WorkerTest):
    def setUp(self):
        super().setUp()
        self.task = self.worker.task(cost=tokens_of_text, partitioned=True)(summarize)

    def costs(self, *handles):
        return [self.disque.show(getattr(each, "id", each)).get("cost", 1) for each in handles]

    def test_each_way_to_enqueue_sends_the_cost(self):
        task = self.task
        self.assertEqual(self.costs(task.enqueue("abc"), asyncio.run(task.aenqueue("ab", 5))), [6, 10])
        self.assertEqual(self.costs(*task.enqueue_many([("a",), ("",), ("ab",)])), [2, 0, 4])
        self.assertEqual(self.costs(*asyncio.run(task.aenqueue_many([("a",), ("ab",)], keys=["a", "b"]))), [2, 4])
        self.assertEqual(self.costs(*task.using(cost=2**32 - 1).enqueue_many([("a",)] * 2)), [2**32 - 1] * 2)
        variants = [{"partition": "a"}, {"prepared": 60}, {"key": "k", "rerun": True}, {"attributes": {"cost": "1"}}]
        self.assertEqual(self.costs(*(task.using(**each).enqueue("abc") for each in variants)), [6] * 4)
        self.assertEqual(self.costs(task.after([task.enqueue("a")]).enqueue("abc")), [6])
        self.assertEqual(self.costs(self.worker.task(queue="fixed", cost=7)(summarize).enqueue("a")), [7])
        plain = [self.disque.add("q", "x", cost=3), *self.disque.add_many("q", ["x", "y"], costs=[4, 5])]
        self.assertEqual(self.costs(*plain), [3, 4, 5])

    def test_successors_schedules_and_the_outbox_send_the_cost(self):
        self.disque.pause_for("summarize", NEVER)
        self.worker.task(queue="first")(lambda: self.task.successor("a")).enqueue()
        self.worker.schedule(self.task, args=["ab"], every=1)
        engine = create_engine(f"sqlite:///{self.enter(tempfile.TemporaryDirectory())}/shop.db")
        self.addCleanup(engine.dispose)
        outbox = Outbox(self.worker, engine, metadata := MetaData())
        metadata.create_all(engine)
        with engine.begin() as connection:
            outbox.enqueue(connection, self.task, "abc")
        self.start()
        eventually(lambda: self.disque.length("summarize") == 3, "all are added")
        ids = [row[1].decode() for row in self.disque.command("QPEEK", "summarize", 3)]
        self.assertCountEqual(self.costs(*ids), [2, 4, 6])

    def test_a_policy_takes_the_fields_of_limits(self):
        self.disque.set_policy("llm", rate="600/m", cost_rate="600000/m", burst=2)
        self.disque.set_policy("summarize", limit="llm")
        policy = self.disque.policy("llm")
        self.assertEqual((policy["cost_rate"], policy["burst"]), ("600000/m", "2s"))
        self.assertEqual(self.disque.policy("summarize/acme")["limit"], "llm")

    def test_the_name_of_a_task_counts_and_pauses_its_partitions(self):
        for queue in ("summarize", "summarize/a", "summarize/a", "summarize/ab", "summarized"):
            self.disque.add(queue, "")
        self.disque.nack(self.disque.fetch("summarize/a")[0].id, dead=True)
        self.assertEqual([self.disque.length(name) for name in ("summarize", "summarize/a")], [3, 1])
        self.disque.pause_for("summarize", NEVER)
        self.assertEqual(self.disque.fetch("summarize/a", timeout=0), [])

    def test_chunks_shrink_as_those_do_that_the_server_counts_as_calls(self):
        self.disque.set_policy("llm", rate="100000/s")
        self.disque.set_policy("q", limit="llm")
        self.disque.add_many("q", ["x"] * 50)
        sizes = []
        for _ in range(4):
            ids = [row[1].decode() for row in self.disque.command("GETJOB", "QUEUE", "q", "CHUNK", 50)]
            self.disque.snooze(*ids)
            jobs = []
            while len(jobs) < 50:
                jobs += self.disque.fetch("q", count=50)
            sizes.append((len(ids), Chunking(50, 0).size_for(jobs[0])))
            self.disque.nack(*(job.id for job in jobs), delay=0)
        self.assertEqual(sizes, [(50, 50), (12, 12), (3, 3), (1, 1)])

    def test_take_and_charge_are_never_resent(self):
        self.disque.set_policy("llm", cost_rate="1/s")
        self.assertGreaterEqual(self.disque.command("LIMIT", "TAKE", "llm", "COST", 5000, "WITHIN", "2h"), 0)
        with self.assertRaises(disque.Refused) as refusal:
            self.disque.command("LIMIT", "TAKE", "llm")
        self.assertEqual(refusal.exception.code, "LIMITED")
        relay = self.enter(Relay(self.node.port))
        client = self.client(relay)
        # The handshake of some versions of redis-py gets OK too.
        client.command("PING")
        relay.replacements = {rb"^\+OK\r\n$": b"?"}
        self.assertRaises(disque.ReplyLost, client.command, "LIMIT", "CHARGE", "llm", -300)
        info = self.disque.command("INFO", "commandstats").decode().splitlines()
        self.assertEqual(sum(int(line.split("=")[1].split(",")[0]) for line in info if "cmdstat_limit" in line), 3)


class Threads(WorkerTest):
    def task(self, queue="embed", **options):
        return self.worker.task(queue=queue, **{"chunk": 10, "cost": tokens_of_piece, **options})(embed)

    def test_chunk_cost_caps_a_call_and_a_dearer_job_runs_alone(self):
        handles = self.task(chunk_cost=10, chunk_wait=NEVER).enqueue_many(map(Piece, [4, 5, 11, 7, 3]))
        self.start()
        self.assertEqual([each.result(PATIENCE) for each in handles], [[4, 5], [4, 5], [11], [7, 3], [7, 3]])

    def test_jobs_that_come_one_by_one_stay_within_chunk_cost(self):
        task, handles = self.task(chunk_cost=10, chunk_wait=NEVER), []
        self.start()
        for tokens in (1, 2, 8):
            handles.append(task.enqueue(Piece(tokens)))
            eventually(lambda: self.disque.length("embed") == 0, "the worker has the job")
        self.assertEqual([each.result(PATIENCE) for each in handles], [[1, 2], [1, 2], [8]])

    def test_a_chunk_is_one_call_of_a_shared_limit_also_beside_other_tasks(self):
        self.disque.set_policy("llm", in_flight=1)
        tasks = [self.task(partitioned=True, chunk_wait=NEVER), self.task("small", chunk=5, chunk_wait=NEVER)]
        plain = self.worker.task(summarize)
        for task in (*tasks, plain):
            self.disque.set_policy(task.queue, limit="llm")
        large = [each for key in "ab" for each in tasks[0].using(partition=key).enqueue_many([Piece(1)] * 20)]
        small, single = tasks[1].enqueue_many([Piece(1)] * 10), plain.enqueue("a")
        self.start()
        self.assertEqual({len(each.result(PATIENCE)) for each in large}, {10})
        self.assertEqual({len(each.result(PATIENCE)) for each in small}, {5})
        single.result(PATIENCE)

    def test_a_backlog_takes_one_fetch_for_each_call(self):
        handles = self.task(chunk_wait=NEVER).enqueue_many([Piece(1)] * 200)
        self.worker.max_tasks = 200
        asyncio.run(self.worker.run()) if self.package is aio else self.worker.run()
        self.assertEqual({len(each.result(0)) for each in handles}, {10})
        self.assertEqual(statistic(self.disque, "commandstats", "cmdstat_getjob"), 20)


class Asyncio(Threads):
    package = aio
