"""Tasks that get many jobs at once, with each feature of tasks. tests/clients/chunks has those of the supervisor."""

import asyncio
import concurrent.futures
import contextlib
import contextvars
import dataclasses
import datetime
import re
import sqlite3
import tempfile
import threading
import typing
import unittest
from unittest import mock

import disque
import disque.opentelemetry
import pydantic
from disque import asyncio as aio
from disque._connection._pool import Pool
from disque.sqlalchemy import Outbox
from disque.testing import capture
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from servers import PATIENCE, eventually
from sqlalchemy import MetaData, create_engine
from support import statistic
from workers import WorkerTest

#: A `chunk_wait` that no test outlasts.
NEVER = 600


@dataclasses.dataclass
class Doc:
    id: int
    text: str = ""


class Patch(pydantic.BaseModel):
    id: int
    day: datetime.date | None = None
    size: int = 1


class Row(typing.TypedDict):
    id: int


def docs(count):
    return [Doc(id) for id in range(count)]


def ids(docs: list[Doc]) -> list[int | Exception]:
    return [doc.id for doc in docs]


def results(handles):
    return [handle.result(PATIENCE) for handle in handles]


class Declarations(unittest.TestCase):
    def setUp(self):
        self.worker = disque.Worker()

    def test_bad_options_are_refused(self):
        for chunk in (0, 1001, 1.5, True, "10"):
            self.assertRaisesRegex(ValueError, "from 1 to 1000", self.worker.task, chunk=chunk)
        for wait in (-1, float("inf"), float("nan"), "1"):
            self.assertRaisesRegex(ValueError, "chunk_wait must be", self.worker.task, chunk=2, chunk_wait=wait)
        self.assertRaisesRegex(TypeError, "needs the option chunk", self.worker.task, chunk_wait=1)
        self.assertRaisesRegex(ValueError, "lease of 0", self.worker.task(chunk=2, lease=0), ids)
        index = self.worker.task(chunk=1000, chunk_wait=datetime.timedelta(0))(ids)
        self.assertRaisesRegex(ValueError, "lease of 0", index.using, lease=0)
        self.assertRaises(TypeError, index.using, chunk=5)

    def test_the_function_takes_one_list_of_records(self):
        def one(doc: Doc): ...
        def numbers(numbers: list[int]): ...
        def two(docs: list[Doc], size: int): ...
        def named(*, docs: list[Doc]): ...
        def optional(docs: typing.Sequence[Patch | Doc], dry: bool = False): ...
        def later(docs: list[NotDefinedYet]): ...  # noqa: F821
        def quoted(docs: "list[NotDefinedYet]"): ...  # noqa: F821, UP037

        for function in (one, numbers, two, named, lambda: None, lambda *docs: None):
            self.assertRaisesRegex(TypeError, "has one parameter, a list of", self.worker.task(chunk=2), function)
        for function in (optional, later, lambda docs: None):
            self.worker.task(chunk=2)(function)

    def test_enqueue_takes_one_item_that_fits(self):
        def rows(rows: list[Row]): ...

        index, insert = (self.worker.task(chunk=2)(function) for function in (ids, rows))
        self.assertEqual(index(docs(2)), [0, 1])
        with capture() as captured:
            self.assertRaisesRegex(TypeError, "one item by position", index.enqueue, id=1)
            self.assertRaisesRegex(TypeError, "give enqueue_many a list", index.enqueue, docs(2))
            self.assertRaisesRegex(TypeError, "a None that its annotation excludes", index.enqueue, None)
            self.assertRaisesRegex(TypeError, "does not fit", index.enqueue, 7)
            self.assertRaisesRegex(TypeError, "lacks the field 'id'", insert.enqueue, {})
            self.assertRaisesRegex(TypeError, "unexpected field 'x'", insert.enqueue, {"id": 1, "x": 2})
        self.assertEqual(captured.enqueued, [])

    def test_the_fields_of_an_item_may_name_what_exists_only_for_type_checkers(self):
        class Entry(typing.TypedDict):
            id: OnlyForTypeCheckers  # noqa: F821
            note: typing.NotRequired[OnlyForTypeCheckers]  # noqa: F821

        @self.worker.task(chunk=2)
        def insert(entries: list[Entry]): ...

        with capture() as captured:
            insert.enqueue({"id": 1})
            self.assertRaisesRegex(TypeError, "lacks the field 'id'", insert.enqueue, {"note": 1})
        self.assertEqual(captured.calls(insert), [{"id": 1}])


class Captures(unittest.TestCase):
    def setUp(self):
        self.worker, self.calls, self.finals = disque.Worker(), [], []

        @self.worker.task(chunk=3, partitioned=True, on_final_failure=lambda fields, _: self.finals.append(fields))
        def index(docs: list[Doc]) -> list[int | Exception]:
            self.calls.append([doc.id for doc in docs])
            assert [job.json()["id"] for job in disque.current_jobs()] == self.calls[-1]
            if any(doc.text == "raise" for doc in docs):
                raise OSError
            return [KeyError(doc.id) if doc.text == "bad" else doc.id for doc in docs]

        self.index = index

    def test_waiting_jobs_run_in_chunks_of_one_partition_with_one_job_of_each_group(self):
        for run in (lambda captured: captured.run(), lambda captured: asyncio.run(captured.arun())):
            self.calls.clear()
            with capture(hooks=True) as captured:
                handles = self.index.enqueue_many(docs(4))
                handles += self.index.using(partition="a").enqueue_many([Doc(4), Doc(5)])
                handles += self.index.using(group="g").enqueue_many([Doc(6), Doc(7)])
                run(captured)
            self.assertEqual(self.calls, [[0, 1, 2], [3, 6], [4, 5], [7]])
            self.assertEqual(results(handles), list(range(8)))
            self.assertEqual(captured.calls(self.index)[0], {"id": 0, "text": ""})

    def test_an_eager_capture_runs_the_jobs_of_enqueue_many_together(self):
        with capture(eager=True):
            self.index.enqueue_many(docs(4))
            asyncio.run(self.index.aenqueue_many(docs(2)))
        self.assertEqual(self.calls, [[0, 1, 2], [3], [0, 1]])

    def test_errors_are_recorded_for_each_job_and_the_first_is_raised(self):
        for text, error, states in (("bad", KeyError, ["succeeded", "failed"]), ("raise", OSError, ["failed"] * 2)):
            self.finals.clear()
            with capture() as captured:
                handles = self.index.enqueue_many([Doc(0), Doc(1, text)])
                self.assertRaises(error, captured.run)
                self.assertEqual([handle.status().state for handle in handles], states)
            self.assertEqual(len(self.finals), states.count("failed"))


class ChunkTest(WorkerTest):
    def setUp(self):
        super().setUp()
        self.calls = []

    def task(self, outcomes=ids, queue="index", **options):
        """A task that records the IDs of each call in `calls`."""

        def run(docs: list[Doc]):
            self.calls.append([doc.id for doc in docs])
            return outcomes(docs)

        return self.worker.task(queue=queue, **{"chunk": 10, "backoff": 0, **options})(run)

    def with_slots(self, slots, **options):
        options["tasks" if self.package is aio else "threads"] = slots
        self.worker = self.package.Worker(self.node.address, **options)

    def sizes(self):
        return sorted(map(len, self.calls), reverse=True)

    def await_fetched(self, queue="index"):
        eventually(lambda: self.disque.length(queue) == 0, "the worker has the jobs")

    def await_gathering(self, queue):
        """Return when the worker has the waiting jobs, and has asked for more a few times."""

        def fetches():
            return statistic(self.disque, "commandstats", "cmdstat_getjob")

        self.await_fetched(queue)
        before = fetches()
        eventually(lambda: fetches() > before + 3, "the chunk has waited")

    def await_ends(self, handles):
        self.assertEqual(
            {end.state for end in self.disque.wait(*(each.id for each in handles), timeout=PATIENCE)}, {"done"}
        )
        return [handle.status().state for handle in handles]


class Threads(ChunkTest):
    def test_a_backlog_fills_every_chunk_and_each_job_gets_its_result(self):
        handles = self.task(chunk=100, chunk_wait=NEVER).enqueue_many(docs(1000))
        self.start()
        self.assertEqual(results(handles), list(range(1000)))
        self.assertEqual(self.sizes(), [100] * 10)

    def test_a_chunk_starts_when_it_is_full_or_due(self):
        full, due = self.task(chunk=5, chunk_wait=NEVER), self.task(queue="due", chunk_wait=0)
        self.start()
        handles = []
        for doc in docs(5):
            handles.append(full.enqueue(doc))
            self.await_fetched()
        self.assertEqual(results(handles), list(range(5)))
        self.assertEqual(due.enqueue(Doc(9)).result(PATIENCE), 9)
        self.assertEqual([sorted(call) for call in self.calls], [[0, 1, 2, 3, 4], [9]])

    def test_a_rate_counts_jobs_and_chunks_still_fill(self):
        self.disque.set_policy("index", rate="100/s")
        handles = self.task(chunk=20, chunk_wait=NEVER).enqueue_many(docs(40))
        self.start()
        results(handles)
        self.assertEqual(self.sizes(), [20, 20])

    def test_in_flight_counts_jobs_and_a_low_one_is_warned_of(self):
        self.with_slots(1)
        self.disque.set_policy(queue := f"low.{self.package.__name__}", in_flight=3)
        handles = self.task(queue=queue).enqueue_many(docs(6))
        with self.assertLogs("disque", "WARNING") as logs:
            self.start()
            results(handles)
        self.assertEqual(self.sizes()[0], 3)
        self.assertEqual(sum("chunks of 10 never fill" in line for line in logs.output), 1)

    def test_models_typed_dicts_and_coroutines(self):
        @self.worker.task(chunk=2, chunk_wait=NEVER)
        async def patch(patches: list[Patch]) -> list[Patch | Exception]:
            self.calls.append([each.model_fields_set for each in patches])
            return patches

        @self.worker.task(chunk=2, chunk_wait=NEVER)
        def insert(rows: list[Row]) -> None:
            self.assertEqual(rows, [{"id": 1}, {"id": 2}])

        patches = [Patch(id=1, day=datetime.date.min), Patch(id=2, size=3)]
        handles = [*patch.enqueue_many(patches), *insert.enqueue_many([{"id": 1}, {"id": 2}])]
        self.start()
        self.assertEqual(results(handles), [*patches, None, None])
        self.assertEqual(self.calls, [[{"id", "day"}, {"id", "size"}]])

    def test_a_task_becomes_chunked_and_plain_again_while_its_jobs_wait(self):
        def plain(id: int, day: datetime.date | None = None, size: int = 1) -> int:
            return id

        def chunked(patches: list[Patch]) -> list[int]:
            return [each.id for each in patches]

        workers = [self.package.Worker(self.node.address) for _ in range(2)]
        old, new = workers[0].task(queue="q")(plain), workers[1].task(queue="q", chunk=2)(chunked)
        for self.worker in workers:
            handles = [old.enqueue(1, datetime.date.min), new.enqueue(Patch(id=2))]
            stop = self.start()
            self.assertEqual(results(handles), [1, 2])
            stop()

    def test_each_job_has_its_own_outcome(self):
        finals, last = [], self.worker.task(queue="last")(lambda id: finals.append(id))

        def outcomes(docs):
            errors = [disque.GiveUp("no"), KeyError(), OSError(), disque.Snooze(delay=0), disque.TryAgain(delay=0)]
            first, jobs = ["done", last.successor(1), *errors], disque.current_jobs()
            pairs = zip(docs, jobs, strict=True)
            return [job.failures if job.nacks or job.additional_deliveries else first[doc.id] for doc, job in pairs]

        hook = lambda fields, error: finals.append((fields["id"], type(error)))  # noqa: E731
        handles = self.task(outcomes, give_up_on=KeyError, on_final_failure=hook).enqueue_many(docs(7))
        self.start()
        self.assertEqual(self.await_ends(handles), ["succeeded"] * 2 + ["failed"] * 2 + ["succeeded"] * 3)
        self.assertEqual(results([handles[0], *handles[4:]]), ["done", 1, 0, 1])
        eventually(lambda: len(finals) == 3, "the successor and the hooks have run")
        self.assertCountEqual(finals, [1, (2, disque.GiveUp), (3, KeyError)])
        self.assertEqual(len(self.disque.dead_letters("index")), 2)

    def run_returning(self, values):
        """Return the handles of two jobs for each value, and the sizes of all calls."""
        handles, sizes = [], []
        for at, value in enumerate(values):
            function = lambda docs, value=value: (sizes.append(len(docs)), value)[1]  # noqa: E731
            handles += self.task(function, f"q{at}", chunk=2, chunk_wait=NEVER, backoff=0).enqueue_many(docs(2))
        self.start()
        return handles, sizes

    def test_one_value_for_all_jobs_repeats_no_work(self):
        database = self.enter(contextlib.closing(sqlite3.connect(":memory:")))
        handles, sizes = self.run_returning([2, "ab", {"inserted": 2, "errors": []}, database.execute("select 1")])
        self.assertEqual((self.await_ends(handles), sizes), (["succeeded"] * 8, [2] * 4))
        self.assertRaisesRegex(disque.NoResult, "one int for all jobs", handles[0].result)

    def test_a_value_that_may_hide_lost_work_dead_letters_all_at_once(self):
        running = [concurrent.futures.Future()] * 2
        handles, sizes = self.run_returning([[1], [], {"errors": [OSError()]}, map(print, "ab"), running])
        self.assertEqual((self.await_ends(handles), sizes), (["failed"] * 10, [2] * 5))
        self.assertIn("must return nothing, or 2 outcomes, not 1", handles[1].status().error)

    def test_a_finished_future_stands_for_its_outcome(self):
        def outcomes(docs):
            with concurrent.futures.ThreadPoolExecutor() as pool:
                return [pool.submit(divmod, 1, doc.id) for doc in docs]

        handles = self.task(outcomes, chunk=2, chunk_wait=NEVER, max_attempts=1).enqueue_many(docs(2))
        self.start()
        self.assertEqual((self.await_ends(handles), handles[1].result()), (["failed", "succeeded"], [1, 0]))

    def test_one_bad_job_makes_one_dead_letter_and_retries_shrink(self):
        def outcomes(docs):
            failures.append({job.failures for job in disque.current_jobs()})
            sizes.append((min(failures[-1]), len(docs)))
            if any(doc.id == 37 for doc in docs):
                raise error

        self.with_slots(1)
        for queue, error in (("a", OSError()), ("b", disque.GiveUp()), ("c", KeyError())):  # noqa: B007
            failures, sizes = [], []
            handles = self.task(outcomes, queue, chunk=64, give_up_on=KeyError, max_attempts=5).enqueue_many(docs(200))
            stop = self.start()
            states = self.await_ends(handles)
            stop()
            self.assertEqual([id for id, state in enumerate(states) if state != "succeeded"], [37])
            self.assertTrue(all(size <= max(1, 64 // 4**count) for count, size in sizes), sizes)
            self.assertTrue(all(each == {0} or 0 not in each for each in failures), failures)
            self.assertIn((1, 16), sizes)
        self.assertLess(sum("failed at attempt" in line for line in self.logged), 15, "a call is logged once")

    def test_a_last_attempt_runs_alone(self):
        def outcomes(docs):
            if any(doc.id == 3 for doc in docs):
                raise OSError

        self.with_slots(1)
        handles = self.task(outcomes, chunk=100).using(max_attempts=2).enqueue_many(docs(20))
        self.start()
        self.assertEqual(self.await_ends(handles).count("failed"), 1)
        self.assertEqual(self.sizes(), [20] + [1] * 20)

    def test_a_raised_snooze_applies_to_all_and_shrinks_nothing(self):
        def outcomes(docs):
            if not disque.current_job().additional_deliveries:
                self.disque.pause_for(disque.current_job().queue, 0.01)
                raise disque.Snooze(delay=0)
            return [job.failures for job in disque.current_jobs()]

        handles = self.task(outcomes, chunk_wait=NEVER).enqueue_many(docs(10))
        self.start()
        self.assertEqual(results(handles), [0] * 10)
        self.assertEqual(self.sizes(), [10, 10])

    def test_a_body_that_does_not_fit_is_left_out_and_waits_for_a_newer_worker(self):
        def newer(id: str, text: str = "", more: int = 0): ...

        index = self.task(chunk=5, chunk_wait=NEVER)
        producer = self.package.Worker(self.node.address).task(queue="index")(newer)
        waiting = [producer.enqueue("seven"), producer.enqueue("1", more=1)]
        broken, extended = (index.handle(self.disque.add("index", body, keep=60)) for body in ("{", '{"id":2,"x":1}'))
        fitting = index.enqueue(Doc(3))
        self.start()
        self.assertEqual(results([extended, fitting]), [2, 3])
        self.assertEqual(self.await_ends([broken]), ["failed"])
        for handle in waiting:
            eventually(lambda: "NeedsNewerWorker" in (handle.status().error or ""), "it waits")  # noqa: B023
            self.assertEqual(self.disque.show(handle.id)["nacks"], 0)
        self.assertEqual(list(map(sorted, self.calls)), [[2, 3]])

    def test_a_body_is_checked_also_after_others_have_fitted(self):
        index = self.task(chunk=4, chunk_wait=NEVER)
        bodies = ['{"id": 1}', '{"id": 2}', '{"id": "x"}', '{"id": 3, "more": 1}  ']
        handles = list(map(index.handle, self.disque.add_many("index", bodies, max_deliveries=5, keep=60)))
        self.start()
        for handle in handles[2:]:
            eventually(lambda: "NeedsNewerWorker" in (handle.status().error or ""), "it waits")  # noqa: B023
        self.assertEqual(self.calls, [[1, 2]])

    def test_a_job_that_cannot_run_again_runs_alone(self):
        handles = self.task(chunk=3, chunk_wait=0).enqueue_many(docs(1))
        id = self.disque.add("index", '{"id": 1}', retry=0, replicate=1, keep=60)
        self.start()
        results(handles)
        self.assertEqual(self.disque.wait(id, timeout=PATIENCE)[0].reason, "acknowledged")
        self.assertEqual(self.sizes(), [1, 1])

    def test_keys_priorities_and_delays(self):
        self.with_slots(1)
        index = self.task(chunk=2, chunk_wait=NEVER)
        handles = [index.using(key="k").enqueue(Doc(id)) for id in (0, 1)]
        index.using(delay=NEVER, priority=9).enqueue(Doc(5))
        handles += [index.using(priority=priority).enqueue(Doc(id)) for id, priority in ((2, 0), (3, 5), (4, 7))]
        self.start()
        self.assertEqual(results(handles), [0, 0, 2, 3, 4])
        self.assertEqual(self.calls, [[4, 3], [0, 2]])

    def test_rerun_runs_again_after_the_chunk(self):
        def outcomes(docs):
            if docs[0].id == 0:
                handles.extend(index.enqueue(Doc(id)) for id in (1, 2))

        index = self.task(outcomes, chunk_wait=0).using(key="k", rerun=True)
        handles = [index.enqueue(Doc(0))]
        self.start()
        handles[0].result(PATIENCE)
        handles[-1].result(PATIENCE)
        self.assertEqual(self.calls, [[0], [2]])

    def test_a_group_gives_one_job_to_a_chunk_unless_its_policy_allows_more(self):
        self.disque.set_policy("wide", group_in_flight=3)
        index, wide = (self.task(queue=queue, chunk=size, chunk_wait=NEVER) for queue, size in (("a", 2), ("wide", 3)))
        handles = [index.using(group=group).enqueue(Doc(id)) for id, group in enumerate("gghh")]
        self.start()
        results(handles)
        self.assertEqual([sorted(call) for call in self.calls], [[0, 2], [1, 3]])
        self.assertEqual(results(wide.using(group="g").enqueue_many(docs(3))), [0, 1, 2])

    def test_a_chunk_has_one_partition(self):
        def outcomes(docs):
            return [[disque.current_job().partition, job.partition] for job in disque.current_jobs()]

        self.with_slots(60)  # No chunk starts early for want of a slot.
        index = self.task(outcomes, chunk=5, chunk_wait=NEVER, partitioned=True)
        keys = [str(id % 4) for id in range(40)]
        handles = [index.using(partition=key).enqueue(Doc(id)) for id, key in enumerate(keys)]
        self.start()
        self.assertEqual(results(handles), [[key, key] for key in keys])
        self.assertEqual(self.sizes(), [5] * 8)

    def test_more_partitions_than_places_fill_their_chunks_beside_idle_tasks(self):
        for slots, concurrency in ((10, None), (1, None), (10, 2)):
            self.with_slots(slots)
            index = self.task(
                queue=f"q{slots}-{concurrency}", chunk_wait=NEVER, partitioned=True, concurrency=concurrency
            )
            for queue in "abc":
                self.task(queue=queue, partitioned=True)
            self.disque.set_policy(f"{index.queue}/*", rate="10/s")
            handles = [each for key in range(12) for each in index.using(partition=key).enqueue_many(docs(10))]
            stop = self.start()
            results(handles)
            stop()
        self.assertEqual(self.sizes(), [10] * 36)

    def test_a_chunk_that_is_filling_needs_no_slot_and_gets_one_from_a_busy_task_when_it_is_due(self):
        self.with_slots(1)
        waiting, due = self.task(chunk_wait=NEVER), self.task(queue="due", chunk_wait=0.3)
        busy = self.worker.task(queue="busy")(lambda: busy.enqueue() and None)
        waiting.enqueue(Doc(1))
        self.start()
        self.await_fetched()
        busy.enqueue().result(PATIENCE)
        self.assertEqual((due.enqueue(Doc(2)).result(PATIENCE), self.calls), (2, [[2]]))

    def test_chunks_start_early_if_too_many_jobs_wait(self):
        self.enter(mock.patch("disque._worker._gathering.MOST_PARKED", 12))
        self.with_slots(1)
        index = self.task(chunk_wait=NEVER, partitioned=True)
        self.start()
        for key in range(4):
            self.assertEqual(self.calls, [])
            index.using(partition=key).enqueue_many(docs(4))
            self.await_fetched(index.queue_of(key))
        eventually(lambda: self.calls, "a chunk has started")
        self.assertEqual(self.sizes(), [4])

    def test_chunks_recover_from_a_short_one_if_in_flight_equals_their_size(self):
        may_end = threading.Event()
        self.disque.set_policy("index", in_flight=10)
        index = self.task(lambda docs: may_end.wait(PATIENCE) and ids(docs), chunk_wait=0.2)
        # Its chunk is due later than the one that waits.
        later = self.worker.task(queue="later", chunk=2, chunk_wait=0.5)(ids)
        handles = index.enqueue_many(docs(4))
        self.start()
        self.addCleanup(may_end.set)
        eventually(lambda: self.calls, "the short call has begun")
        handles += index.enqueue_many(docs(10))
        eventually(lambda: self.disque.length("index") == 4, "the worker has what the limit allows")
        later.enqueue(Doc(0)).result(PATIENCE)
        may_end.set()
        results(handles)
        self.assertEqual(self.sizes(), [10, 4])

    def test_chunks_keep_waiting_while_there_are_more_places_than_partitions(self):
        def outcomes(docs):
            may_end.wait(PATIENCE)
            return ids(docs)

        may_end = threading.Event()
        index = self.task(outcomes, chunk_wait=NEVER, partitioned=True, concurrency=4)
        handles = index.using(partition="a").enqueue_many(docs(30))
        self.start()
        self.addCleanup(may_end.set)
        eventually(lambda: len(self.calls) == 3, "one partition has all places but one")
        handles += index.using(partition="b").enqueue_many(docs(1))
        self.await_gathering("index/b")
        handles += index.using(partition="b").enqueue_many(docs(9))
        eventually(lambda: len(self.calls) >= 4, "the other partition has a call")
        self.assertEqual(self.sizes(), [10] * 4)

    def test_a_lone_partition_fills_its_chunk_in_the_only_slot(self):
        self.with_slots(1)
        self.disque.set_policy("index/*", rate="100/s")
        handles = self.task(chunk_wait=NEVER, partitioned=True).using(partition="a").enqueue_many(docs(20))
        self.start()
        results(handles)
        self.assertEqual(self.sizes(), [10, 10])

    def test_the_retries_of_a_chunk_are_looked_up_in_one_round_trip(self):
        def outcomes(docs):
            if len(docs) == 100:
                raise OSError

        def exchange(pool, requests, *arguments, exchange=Pool.exchange, **options):
            lookups.append(sum(request.words[0] == "SHOW" for request in requests))
            return exchange(pool, requests, *arguments, **options)

        lookups = []
        self.enter(mock.patch.object(Pool, "exchange", exchange))
        self.with_slots(1)
        self.task(outcomes, chunk=100, chunk_wait=NEVER).enqueue_many(docs(100))
        self.start()
        eventually(lambda: len(self.calls) == 5, "the retries have run")
        self.assertEqual([count for count in lookups if count], [25] * 4)

    def test_retries_that_run_alone_spread_over_the_free_places(self):
        def outcomes(docs):
            if len(docs) > 1:
                raise OSError
            running.append(1)
            most.append(len(running))
            if len(running) == 3:
                has_spread.set()
            has_spread.wait(PATIENCE)
            running.pop()

        for slots, options in ((4, {}), (10, {"concurrency": 4}), (5, {"partitioned": True})):
            running, most, has_spread = [], [], threading.Event()
            self.with_slots(slots)
            index = self.task(outcomes, f"q{slots}", chunk=100, chunk_wait=1, max_attempts=2, **options)
            handles = index.enqueue_many(docs(12))
            stop = self.start()
            try:
                results(handles)
            finally:
                has_spread.set()
            stop()
            self.assertTrue(3 <= max(most) <= options.get("concurrency", slots), most)

    def test_callbacks_and_barriers(self):
        def outcomes(docs):
            self.assertRaisesRegex(LookupError, "current_jobs", disque.current_batch)
            return [[member.status().state for member in disque.current_batch(job)] for job in disque.current_jobs()]

        index = self.task(lambda docs: [disque.GiveUp() if doc.id else 0 for doc in docs])
        good, bad = index.enqueue_many(docs(2))
        report = self.task(outcomes, "report")
        callbacks = [report.after(batch, only_if_succeeded=False).enqueue(Doc(0)) for batch in ([good], [good, bad])]
        refused = report.after([bad]).enqueue(Doc(0))
        barrier = self.disque.add(index.queue, '{"$barrier":true}', keep=600)
        self.start()
        self.assertEqual(results(callbacks), [["succeeded"], ["succeeded", "failed"]])
        self.assertEqual(self.await_ends([index.handle(barrier)]), ["succeeded"])
        self.assertEqual(self.await_ends([refused]), ["failed"])

    def test_schedules_successors_and_the_outbox_add_items(self):
        index = self.task(chunk_wait=0)
        self.worker.schedule(index, args=[Doc(1)], every=1)
        self.worker.task(queue="first")(lambda: index.successor(Doc(2))).enqueue()
        engine = create_engine(f"sqlite:///{self.enter(tempfile.TemporaryDirectory())}/shop.db")
        self.addCleanup(engine.dispose)
        outbox = Outbox(self.worker, engine, metadata := MetaData())
        metadata.create_all(engine)
        with engine.begin() as connection:
            outbox.enqueue(connection, index, Doc(3))
        self.disque.enqueue(index.using(prepared=NEVER).enqueue(Doc(4)).id)
        self.start()
        eventually(lambda: {id for call in self.calls for id in call} == {1, 2, 3, 4}, "all have run")

    def test_progress_of_one_job_and_of_all(self):
        finish = threading.Event()

        def outcomes(docs):
            disque.current_job().progress("all")
            disque.current_jobs()[1].progress("one")
            finish.wait(PATIENCE)

        handles = self.task(outcomes, chunk=2, chunk_wait=NEVER).enqueue_many(docs(2))
        self.start()
        eventually(lambda: [each.status().progress for each in handles] == ["all", "one"], "both have progress")
        finish.set()

    def test_leases_are_renewed_while_jobs_gather_and_run(self):
        def await_renewals(count):
            before = renewals()
            eventually(lambda: renewals() >= before + count, "the leases were renewed")

        def renewals():
            return statistic(self.disque, "commandstats", "cmdstat_working")

        index = self.task(lambda _: await_renewals(15), chunk=3, chunk_wait=NEVER, lease=1)
        # INFO lists a command only after its first use.
        self.assertRaises(disque.NoSuchJob, self.disque.working, "D-00000000-" + "A" * 24 + "-0001")
        handles = index.enqueue_many(docs(2))
        self.start()
        await_renewals(10)
        results([*handles, index.enqueue(Doc(2))])
        self.assertEqual(self.sizes(), [3])

    def test_a_job_that_is_cancelled_before_the_call_is_left_out(self):
        index = self.task(chunk=3, chunk_wait=NEVER)
        cancelled, kept = index.enqueue_many(docs(2))
        self.start()
        self.await_fetched()
        cancelled.cancel()
        fetches = lambda: statistic(self.disque, "commandstats", "cmdstat_getjob")  # noqa: E731
        before = fetches()
        eventually(lambda: fetches() > before + 3, "the chunk has waited")
        self.assertEqual(results([kept, index.enqueue(Doc(2))]), [1, 2])
        self.assertEqual(self.calls, [[1, 2]])

    def test_a_later_cancellation_sets_only_its_own_signal(self):
        def outcomes(docs):
            handles[0].cancel()
            (jobs := disque.current_jobs())[0].cancellation.wait(PATIENCE)
            return [[job.cancellation.reason for job in (*jobs, disque.current_job())]] * 2

        handles = self.task(outcomes, chunk=2, chunk_wait=NEVER).enqueue_many(docs(2))
        self.start()
        self.assertEqual(handles[1].result(PATIENCE), ["cancelled", None, None])
        self.assertEqual(handles[0].status().state, "cancelled")

    def test_hooks_and_the_time_limit_apply_to_the_call(self):
        seen, variable = [], contextvars.ContextVar("variable", default=0)

        @self.worker.around
        @contextlib.contextmanager
        def hook(job):
            count, earlier = len(disque.current_jobs()), variable.get()
            variable.set(1)
            try:
                yield
            except disque.JobAborted as error:
                seen.append((count, earlier, error.reason))
                raise
            seen.append((count, earlier, None))

        def outcomes(docs):
            if len(docs) > 1:
                disque.current_jobs()[-1].cancellation.wait(PATIENCE)
            return [job.failures for job in disque.current_jobs()]

        handles = self.task(outcomes, chunk=3, chunk_wait=NEVER, time_limit=1).enqueue_many(docs(3))
        self.start()
        self.assertEqual(results(handles), [1, 1, 1])
        self.assertCountEqual(seen, [(3, 0, "time-limit"), *[(1, 0, None)] * 3])

    def test_a_hook_that_suppresses_the_error_acknowledges_all(self):
        self.worker.around(lambda job: contextlib.suppress(ZeroDivisionError))
        handles = self.task(lambda _: 1 / 0).enqueue_many(docs(3))
        self.start()
        self.assertEqual(self.await_ends(handles), ["succeeded"] * 3)

    def test_a_call_takes_one_slot_and_one_place_of_the_concurrency(self):
        running, most, together = [], [], threading.Barrier(2, timeout=PATIENCE)

        def outcomes(docs):
            running.append(1)
            together.wait()
            most.append(len(running))
            together.wait()
            running.pop()

        self.with_slots(3)
        handles = self.task(outcomes, chunk_wait=NEVER, concurrency=2).enqueue_many(docs(60))
        self.start()
        results(handles)
        self.assertEqual((max(most), self.sizes()), (2, [10] * 6))

    def test_chunks_and_other_tasks_do_not_starve_each_other(self):
        for slots, partitioned in ((1, False), (1, True), (3, False), (3, True)):
            self.with_slots(slots)
            order = []
            plain = self.worker.task(queue="plain")(lambda: order.append("plain"))  # noqa: B023
            index = self.task(lambda _: order.append("chunk"), partitioned=partitioned)  # noqa: B023
            handles = [*plain.enqueue_many([()] * 100)]
            handles += (index.using(partition="a") if partitioned else index).enqueue_many(docs(1000))
            stop = self.start()
            self.await_ends(handles[99::100])
            stop()
            self.assertEqual(set(order[:50]), {"plain", "chunk"})

    def test_a_backlog_gets_every_slot_beside_idle_tasks_of_all_kinds(self):
        for slots, is_chunked in ((1, True), (1, False), (3, True), (3, False)):
            self.with_slots(slots)
            together = threading.Barrier(slots, timeout=PATIENCE)
            plain = self.worker.task(queue="plain")(lambda id: together.wait() * 0)  # noqa: B023
            index = self.task(lambda docs: [together.wait() * 0] * len(docs), chunk_wait=NEVER)  # noqa: B023
            for size in range(2, 6):
                self.task(queue=f"idle{size}", chunk=size)
            stop = self.start()
            handles = index.enqueue_many(docs(30 * slots)) if is_chunked else plain.enqueue_many([(0,)] * 3 * slots)
            self.assertEqual(set(results(handles)), {0})
            stop()

    def test_a_backlog_of_chunks_shares_the_slots_with_one_of_long_jobs(self):
        may_end, singles = threading.Event(), []
        self.with_slots(5)
        self.task(lambda docs: may_end.wait(PATIENCE) and ids(docs)).enqueue_many(docs(100))
        self.worker.task(queue="long")(lambda: singles.append(1) or may_end.wait(PATIENCE)).enqueue_many([()] * 10)
        self.start()
        self.addCleanup(may_end.set)
        eventually(lambda: len(self.calls) + len(singles) == 5, "all slots are taken")
        self.assertCountEqual([len(self.calls), len(singles)], [2, 3])

    def test_at_a_shutdown_a_gathering_chunk_starts_at_once(self):
        handles = self.task(chunk_wait=NEVER).enqueue_many(docs(3))
        stop = self.start()
        self.await_fetched()
        # A job that is still on its way to the worker would be given back.
        before = statistic(self.disque, "commandstats", "cmdstat_getjob")
        eventually(lambda: statistic(self.disque, "commandstats", "cmdstat_getjob") > before + 3, "it has waited")
        stop()
        self.assertEqual([handle.result(0) for handle in handles], [0, 1, 2])

    def test_a_gathering_chunk_that_gets_no_slot_in_the_grace_period_returns_uncounted(self):
        self.with_slots(1, grace=0)
        [handle] = self.task(chunk_wait=NEVER).enqueue_many(docs(1))
        has_begun, may_end = threading.Event(), threading.Event()
        self.addCleanup(may_end.set)
        busy = self.worker.task(queue="busy")(lambda: has_begun.set() or may_end.wait(PATIENCE))
        stop = self.start()
        self.await_fetched()
        busy.enqueue()
        has_begun.wait(PATIENCE)
        stop()
        shown = self.disque.show(handle.id)
        self.assertEqual((shown["state"], shown["nacks"], self.calls), ("queued", 0, []))

    def test_after_the_grace_period_its_jobs_return_uncounted(self):
        def outcomes(docs):
            disque.current_job().cancellation.wait(PATIENCE)
            disque.current_jobs()[1].cancellation.check()

        self.with_slots(1, grace=0)
        handles = self.task(outcomes, chunk=3, chunk_wait=NEVER).enqueue_many(docs(3))
        stop = self.start()
        eventually(lambda: self.calls, "the call has begun")
        stop()
        shown = [self.disque.show(handle.id) for handle in handles]
        self.assertEqual([(each["state"], each["nacks"]) for each in shown], [("queued", 0)] * 3)

    def test_fresh_and_failed_jobs_of_one_fetch_run_in_separate_calls(self):
        self.with_slots(1)
        index = self.task(chunk=8)
        handles = index.enqueue_many(docs(5))
        self.disque.nack(*(job.id for job in self.disque.fetch("index", count=5)))
        handles += index.using(priority=1).enqueue_many([Doc(id) for id in (5, 6, 7)])
        self.start()
        self.assertEqual(results(handles), list(range(8)))
        self.assertIn([5, 6, 7], self.calls)
        self.assertEqual(self.sizes(), [3, 2, 2, 1])

    def test_max_tasks_counts_jobs(self):
        self.with_slots(1, max_tasks=15)
        self.task(chunk_wait=NEVER).enqueue_many(docs(30))
        asyncio.run(self.worker.run()) if self.package is aio else self.worker.run()
        self.assertEqual((self.sizes(), self.disque.length("index")), ([10, 5], 15))

    def test_the_span_of_a_call_links_to_each_job(self):
        exporter, provider = InMemorySpanExporter(), TracerProvider()
        provider.add_span_processor(SimpleSpanProcessor(exporter))
        disque.opentelemetry.enable(provider)
        self.addCleanup(disque.opentelemetry.disable)
        index = self.task(chunk=3, chunk_wait=NEVER)
        handles = [index.enqueue(doc) for doc in docs(3)]
        self.start()
        results(handles)
        *sends, call = exporter.get_finished_spans()
        self.assertEqual((call.name, call.parent), ("process index", None))
        self.assertEqual(call.attributes["messaging.batch.message_count"], 3)
        links = {link.attributes["messaging.message.id"]: link.context.span_id for link in call.links}
        self.assertEqual(links, {span.attributes["messaging.message.id"]: span.context.span_id for span in sends})


class Asyncio(Threads):
    package = aio


CRASHING = """
import os, disque
from disque._worker._process import WorkerProcess
worker = disque.Worker(ADDRESS)

@worker.task(chunk=100, chunk_wait=600)
def once(docs):
    if disque.current_job().attempt == 1:
        os._exit(1)

@worker.task(chunk=1000, chunk_wait=600)
def large(docs):
    if len(docs) == 1000:
        os._exit(1)

@worker.task(chunk=2, chunk_wait=0)
def chunked(docs):
    os._exit(1)

@worker.task
def single():
    os._exit(1)

def hand_over_slowly(process, delivery, hand_over=WorkerProcess._hand_over):
    "The process goes on only when the job has crashed in the isolator, and has been delivered here again."
    job = delivery.latest
    outcome = yield from hand_over(process, delivery)
    if outcome and outcome.is_elsewhere and job.queue != "once" and not job.failures:
        while delivery.members[0].latest is job:
            yield "sleep", 0.01
    return outcome

WorkerProcess._hand_over = hand_over_slowly
"""


class Crashes(WorkerTest):
    def supervise(self):
        process = self.program(CRASHING, "-m", "disque", "app", "--grace", "0")
        self.addCleanup(process.wait)
        self.addCleanup(process.terminate)
        return process

    def test_the_jobs_of_a_chunk_are_given_back_and_logged_together(self):
        ids = self.disque.add_many("once", ["{}"] * 100, retry=NEVER)
        process = self.supervise()
        eventually(lambda: all(self.disque.show(id)["additional-deliveries"] for id in ids[::33]), "they are back")
        process.terminate()
        lines = [line for line in process.stdout if "interrupted" in line]
        self.assertIn(len(lines), range(1, 6))

    def test_more_jobs_than_fit_the_pipe_are_given_back_in_large_batches(self):
        self.disque.add_many("large", ["{}"] * 1000, retry=NEVER)
        batches = []
        for line in self.supervise().stdout:
            if found := re.search(r"(?:(\d+) jobs|job \S+) of large (?:were|was) interrupted", line):
                batches.append(int(found[1] or 1))
            if sum(batches) == 1000:
                break
        self.assertEqual(sum(batches), 1000)
        self.assertLess(len(batches), 20, batches)

    def test_a_suspect_that_returns_during_its_hand_over_does_not_wait_for_its_lease(self):
        self.supervise()
        for queue in ("chunked", "single"):
            id = self.disque.add(queue, "{}", retry=NEVER, keep=NEVER, max_deliveries=2)
            self.assertEqual(self.disque.wait(id, timeout=PATIENCE)[0].reason, "dead")


class Cluster(ChunkTest):
    def test_a_chunk_fills_with_the_jobs_of_all_nodes(self):
        nodes = self.cluster()
        self.worker = disque.Worker(nodes[0].address)
        index = self.task(chunk=30, chunk_wait=NEVER)
        bodies = [f'{{"id": {id}}}' for id in range(10)]
        added = [id for node in nodes for id in self.client(node).add_many("index", bodies, keep=60)]
        self.start()
        self.assertEqual(results(map(index.handle, added)), list(range(10)) * 3)
        self.assertEqual(self.sizes(), [30])
