"""Tasks with a queue for each customer."""

import gc
import re
import tempfile
import threading
import time
import tracemalloc
import unittest
import urllib.request

import disque
from disque import asyncio as aio
from disque.sqlalchemy import Outbox
from disque.testing import capture
from servers import PATIENCE, eventually
from sqlalchemy import MetaData, create_engine
from support import ServerTest, statistic
from workers import WorkerTest

#: partitions.test.js has the same table.
QUEUES = {"a": "a", "a.dead": "a%2Edead", "*": "%2A", "ü/x": "%C3%BC%2Fx", 17: "17", "%41 ~_-\0": "%2541%20%7E_-%00"}
APPLICATION = """
import os, time, disque
worker = disque.Worker(ADDRESS)

def note(arguments, error):
    print("final", disque.current_job().partition, type(error).__name__)

@worker.task(partitioned=True, time_limit=0.1, max_attempts=1, on_final_failure=note)
def fails(crashes: bool):
    os._exit(1) if crashes else time.sleep(600)

@worker.task(partitioned=True)
def runs():
    time.sleep(600)
"""


def partition():
    return disque.current_job().partition


def give_up(reason=""):
    raise disque.GiveUp(reason)


class Declarations(unittest.TestCase):
    def setUp(self):
        self.worker = disque.Worker(queue_prefix="shop.")
        self.sync = self.worker.task(queue="sync", partitioned=True)(partition)

    def test_each_key_has_a_queue_of_its_own(self):
        for key, name in (QUEUES | {"x" * 128: "x" * 128, -1: "-1"}).items():
            self.assertEqual(self.sync.queue_of(key), f"shop.sync/{name}")
        self.assertEqual(self.sync.using(partition="a").using(delay=1).queue, "shop.sync/a")
        self.assertEqual(self.sync.using(partition="a").using(partition="b").queue, "shop.sync/b")

    def test_bad_keys_are_refused(self):
        for key in (None, True, 1.0, b"a", ["a"]):
            self.assertRaisesRegex(TypeError, "text or an integer", self.sync.using, partition=key)
        for key in ("", "x" * 129, "." * 43):
            self.assertRaisesRegex(ValueError, "1 to 128 bytes", self.sync.using, partition=key)
        self.assertRaises(UnicodeError, self.sync.using, partition="\ud800")
        plain = self.worker.task(queue="plain")(partition)
        self.assertRaisesRegex(TypeError, "partitioned=True", plain.using, partition="a")
        self.assertRaisesRegex(ValueError, "no partition", self.worker.schedule, self.sync.using(partition=1), every=1)
        self.assertRaisesRegex(TypeError, "True or False", self.worker.task, partitioned="customer")

    def test_a_partition_takes_no_prepared_job(self):
        self.assertRaisesRegex(ValueError, "status checks", self.sync.using(prepared=30).using, partition="a")
        self.assertRaisesRegex(ValueError, "status checks", self.sync.using(partition="a").using, prepared=30)
        self.assertEqual(self.sync.using(prepared=30).using(partition="a", prepared=None).queue, "shop.sync/a")

    def test_no_other_function_may_have_a_queue_among_the_partitions(self):
        self.worker.on("shop.mail/urgent", "shop.syncing", "shop.sync.dead")(print)
        for register in (
            self.worker.on("shop.sync/a"),
            self.worker.task(queue="sync/a"),
            self.worker.task(queue="mail", partitioned=True),
        ):
            self.assertRaisesRegex(ValueError, "is a partition of the task", register, partition)
        for queue in ("a*", "a*.b", "a.#", "a.>.b"):
            self.assertRaisesRegex(ValueError, "wildcard", self.worker.task(queue=queue, partitioned=True), partition)
        self.worker.task(queue="a*b#/c", partitioned=True)(partition)

    def test_capture_and_the_outbox(self):
        engine = create_engine(f"sqlite:///{(directory := tempfile.TemporaryDirectory()).name}/shop.db")
        self.addCleanup(directory.cleanup)
        self.addCleanup(engine.dispose)
        outbox = Outbox(self.worker, engine, metadata := MetaData())
        metadata.create_all(engine)
        with capture(eager=True, hooks=True) as captured, engine.begin() as connection:
            handles = [self.sync.using(partition=key, key="k", window=60).enqueue() for key in ("a", "b", "a")]
            outbox.enqueue(connection, self.sync.using(partition="ü/x"))
            outbox.flush(connection)
            handles.append(self.sync.handle(captured.enqueued[3].id))
        self.assertEqual([handle.result() for handle in handles], ["a", "b", "a", "ü/x"])
        self.assertEqual(handles[0].id, handles[2].id)
        self.assertEqual(captured.enqueued[3].queue, "shop.sync/%C3%BC%2Fx")
        self.assertEqual(len(captured.calls(self.sync)), 4)


class Threads(WorkerTest):
    def task(self, function, queue="sync", **options):
        return self.worker.task(queue=queue, partitioned=True, **options)(function)

    def with_slots(self, slots):
        self.worker = self.package.Worker(self.node.address, **{"tasks" if self.package is aio else "threads": slots})

    def test_keys_arrive_unchanged_and_the_own_queue_is_served(self):
        sync = self.task(partition)
        handles = [sync.using(partition=key).enqueue() for key in QUEUES]
        handles += [*sync.using(partition="many").enqueue_many([(), ()]), sync.enqueue()]
        self.assertEqual([self.disque.show(each.id)["queue"] for each in handles], [each.queue for each in handles])
        self.start()
        self.assertEqual([handle.result(PATIENCE) for handle in handles], [*map(str, QUEUES), "many", "many", None])

    def test_an_override_and_a_pause_affect_only_their_customer(self):
        sync = self.task(partition)
        self.disque.set_policy("sync/*", rate="1/h")
        self.disque.set_policy(sync.queue_of("gold"), rate="1000/s")
        self.disque.pause_for(sync.queue_of("*"), 600)
        handles = {key: sync.using(partition=key).enqueue_many([()] * 5) for key in ("*", "free", "gold")}
        self.start()
        for handle in (handles["free"][0], *handles["gold"]):
            handle.result(PATIENCE)
        self.assertEqual([self.disque.length(sync.queue_of(key)) for key in handles], [5, 4, 0])
        self.assertEqual(self.disque.show(handles["free"][1].id)["additional-deliveries"], 0)

    def test_with_one_slot_all_tasks_progress(self):
        self.with_slots(1)
        order = []
        plain = self.worker.task(queue="plain")(lambda: order.append("plain"))
        tasks = [self.task(lambda: order.append(partition()), queue).using(partition=queue) for queue in "ab"]
        for task in (plain, *tasks):
            task.enqueue_many([()] * 200)
        self.start()
        for count in range(50, 601, 50):
            eventually(lambda count=count: len(order) >= count, f"{count} jobs have run")
        self.assertEqual(len(order), 600)
        self.assertEqual(set(order[:150]), {"plain", "a", "b"})

    def test_named_tasks_share_the_time_of_the_slots_and_not_the_jobs(self):
        self.with_slots(2)
        finish = threading.Event()
        self.task(partition)
        # If the two alternated by job, the long ones would soon have both slots.
        self.worker.task(queue="long")(lambda: finish.wait(2 * PATIENCE)).enqueue_many([()] * 5)
        handles = self.worker.task(queue="mail")(lambda: None).enqueue_many([()] * 20)
        self.start()
        try:
            handles[-1].result(PATIENCE)
        finally:
            finish.set()

    def test_an_idle_task_leaves_all_slots_to_a_busy_one(self):
        for busy in range(2):
            self.with_slots(3)
            together = threading.Barrier(3, timeout=PATIENCE).wait
            tasks = [self.worker.task(queue="plain")(together), self.task(together).using(partition="a")]
            stop = self.start()
            handles = tasks[busy].enqueue_many([(PATIENCE,)] * 3)
            self.assertEqual(sorted(handle.result(PATIENCE) for handle in handles), [0, 1, 2])
            stop()

    def test_concurrency_counts_all_partitions_and_the_own_queue(self):
        running, most = set(), []

        def run():
            running.add(id := disque.current_job().id)
            time.sleep(0.01)
            most.append(len(running))
            running.remove(id)

        sync = self.task(run, concurrency=2)
        handles = [each.enqueue() for key in range(20) for each in (sync, sync.using(partition=key))]
        self.start()
        for handle in handles:
            handle.result(PATIENCE)
        self.assertEqual(max(most), 2)

    def test_select_covers_the_partitions(self):
        sync, plain = self.task(partition), self.worker.task(queue="plain")(partition)
        handle = sync.using(partition="a").enqueue()
        self.worker.select(exclude=["sync"])
        stop = self.start()
        plain.enqueue().result(PATIENCE)
        eventually(lambda: statistic(self.disque, "clients", "blocked_clients") == 1, "one fetch waits")
        stop()
        self.assertEqual(handle.status().state, "waiting")
        self.worker.select(["sync"])
        self.start()
        self.assertEqual(handle.result(PATIENCE), "a")

    def test_successors_callbacks_and_final_hooks(self):
        finals = []
        fails = self.task(give_up, "fails", on_final_failure=lambda *_: finals.append(partition()))
        last = self.task(lambda: finals.append(f"after {partition()}"), "last")
        first = self.task(lambda: last.using(partition=partition()).successor(), "first")

        def double(number: int) -> set[int]:
            return {2 * number}

        def report():
            done, failed = disque.current_batch()
            return [partition(), done.queue, done.result() == {2}, failed.status().state]

        members = [self.task(double).using(partition="a").enqueue(1), fails.using(partition="b").enqueue()]
        callback = self.task(report, "report").using(partition="c").after(members, only_if_succeeded=False).enqueue()
        first.using(partition="d").enqueue()
        self.start()
        self.assertEqual(callback.result(PATIENCE), ["c", "sync/a", True, "failed"])
        eventually(lambda: sorted(finals) == ["after d", "b"], "the hook and the successor have run")

    def test_a_barrier_waits_for_its_group_in_its_own_partition(self):
        sync = self.task(partition)
        for key in "ab":
            sync.using(partition=key, group="g").enqueue()
        self.disque.pause_for(sync.queue_of("b"), 600)
        held, free = (sync.using(partition=key, group="g", barrier=True).enqueue() for key in "ba")
        self.start()
        self.assertEqual(free.result(PATIENCE), "a")
        self.assertRaises(TimeoutError, held.result, 0.2)
        self.disque.command("PAUSE", sync.queue_of("b"), "none", "BCAST")
        self.assertEqual(held.result(PATIENCE), "b")

    def test_a_queue_named_pattern_is_served_beside_one_other(self):
        for has_partitions in (False, True):
            self.with_slots(1)
            self.worker.on("Pattern", "other")(lambda job: job.queue)
            if has_partitions:
                self.task(partition, concurrency=1)
            stop = self.start()
            for queue in ("Pattern", "other"):
                self.assertEqual(self.disque.call(queue, "", timeout=PATIENCE), queue.encode())
            stop()

    def test_a_handler_on_a_name_that_ends_with_a_star_is_refused(self):
        with self.assertRaisesRegex(ValueError, "no pattern.*partitioned"):
            self.worker.on("api.*")(lambda job: None)
        self.worker.on("a*b")(lambda job: job.queue)
        self.start()
        self.assertEqual(self.disque.call("a*b", "", timeout=PATIENCE), b"a*b")


class Asyncio(Threads):
    package = aio


class Processes(WorkerTest):
    def test_crashes_and_time_limits_reach_the_hook_and_metrics_name_only_the_task(self):
        process = self.program(APPLICATION, "-m", "disque", "app", "--health-port", "127.0.0.1:0", "--grace", "0")
        self.addCleanup(process.wait)
        self.addCleanup(process.terminate)
        watchdog = threading.Timer(3 * PATIENCE, process.terminate)
        watchdog.start()
        self.addCleanup(watchdog.cancel)
        address = next(line for line in process.stdout if "health checks are served" in line).split()[-1]
        finals = (line for line in process.stdout if line.startswith("final"))

        def metrics():
            opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            with opener.open(f"http://{address}/metrics") as response:
                return response.read().decode()

        def await_sample(sample):
            eventually(lambda: sample in metrics(), sample)

        for count, (crashes, error) in enumerate((("false", "JobAborted"), ("true", "ProcessDied")), 1):
            self.disque.add(f"fails/{count}", f'{{"crashes": {crashes}}}')
            self.assertEqual(next(finals), f"final {count} {error}\n")
            await_sample(f'attempts_total{{queue="fails",outcome="dead_lettered"}} {count}')
        for key in "ab":
            self.disque.add(f"runs/{key}", "{}")
        await_sample('jobs_running{queue="runs"} 2')
        self.assertEqual(set(re.findall(r'queue="(.*?)"', metrics())), {"fails", "runs"})

    def test_producer_and_worker_keep_nothing_for_each_key(self):
        self.worker, done = disque.Worker(self.node.address), threading.Semaphore(0)
        sync = self.worker.task(
            queue="sync", partitioned=True, max_attempts=1, on_final_failure=lambda *_: done.release()
        )
        sync = sync(lambda: 1 / 0)
        self.start()

        def memory_after(keys):
            for key in keys:
                sync.using(partition=f"{key:0128}", group="g").enqueue()
                self.assertTrue(done.acquire(timeout=PATIENCE))
            self.logged.clear()
            # The tracebacks of the failures are reference cycles, which would count until the collector happens to run.
            gc.collect()
            snapshot = tracemalloc.take_snapshot().filter_traces([tracemalloc.Filter(True, "*/disque/*")])
            return sum(trace.size for trace in snapshot.traces)

        tracemalloc.start()
        self.addCleanup(tracemalloc.stop)
        before = memory_after(range(30))
        self.assertLess(memory_after(range(30, 230)) - before, 200 * 128, "less than the text of the keys")


class DeadLetters(ServerTest):
    def dead_letter(self, client, queue, reason=""):
        id = client.add(queue, reason)
        client.fetch(queue, timeout=PATIENCE)
        client.nack(id, dead=True, reason=reason)

    def test_a_prefix_lists_and_redrives_all_partitions_of_all_nodes(self):
        clients = [self.client(node) for node in self.cluster()]
        for client in clients:
            client.set_policy("sync/own", dead_queue="graveyard")
        queues = ["sync/a", "sync/b", "sync/a", "sync/own", "sync/c", "sync/a", "sync/a", "sync/a"]
        for number, queue in enumerate([*queues, "sync", "syncing/a"]):
            self.dead_letter(clients[number % 3], queue, f"error {number % 2} of {number}")
        eventually(lambda: len(clients[0].dead_letters("*")) == 10, "all are dead letters")
        letters = clients[0].dead_letters("sync/*")
        self.assertCountEqual([letter.queue for letter in letters], queues)
        # Letters from the same millisecond have no order, so their times are compared.
        times = sorted((letter.failed_at for letter in letters), reverse=True)
        for count in (1, 2, 5, 100):
            listed = clients[0].dead_letters("sync/*", count=count)
            self.assertEqual([letter.failed_at for letter in listed], times[:count])
        self.assertEqual(clients[0].redrive("sync/*", find="no such error"), 0)
        self.assertEqual(clients[0].redrive("sync/*", find="error 1"), 4)
        self.assertEqual(clients[0].redrive("sync/*"), 4)

    def test_a_task_covers_its_partitions_and_nothing_else(self):
        client = self.client(self.server())
        client.set_policy("sync/own", dead_queue="graveyard")
        client.set_policy("other", dead_queue="graveyard")
        for queue in (*(covered := ["sync/a", "sync/ab", "sync/own", "sync"]), "syncing", "sync.a", "other"):
            self.dead_letter(client, queue)
        self.assertCountEqual([letter.queue for letter in client.dead_letters("sync")], covered)
        self.assertEqual(len(client.dead_letters("sync", count=2)), 2)
        self.assertEqual([letter.queue for letter in client.dead_letters("sync/a")], ["sync/a"])
        self.assertEqual([client.redrive("sync/a"), client.redrive("sync")], [1, 3])
        self.assertCountEqual([letter.queue for letter in client.dead_letters("*")], ["syncing", "sync.a", "other"])

    def test_a_task_whose_own_queue_was_never_used_covers_its_partitions(self):
        client = self.client(self.server())
        self.dead_letter(client, "sync/a")
        self.assertEqual((len(client.dead_letters("sync")), client.redrive("sync")), (1, 1))

    def test_a_queue_with_exactly_that_name_keeps_its_meaning(self):
        client = self.client(self.server())
        for queue in ("api.*", "api.a"):
            self.dead_letter(client, queue)
        self.assertEqual([letter.queue for letter in client.dead_letters("api.*")], ["api.*"])


class Permissions(WorkerTest):
    def test_a_redrive_that_finds_nothing_needs_no_right_to_inspect(self):
        self.disque.command("ACL", "SETUSER", "fixer", "on", ">pw", "~*", "+@connection", "+@produce", "+enqueue")
        with disque.Disque(f"disque://fixer:pw@{self.node.address}") as client:
            self.assertEqual(client.redrive("sync/*"), 0)

    def test_a_user_without_rights_to_partitions_works_with_the_own_queue(self):
        for queue in ("sync", "sync", "sync/a", "sync/a"):
            self.disque.add(queue, "")
        for queue in ("sync", "sync/a"):
            self.disque.nack(self.disque.fetch(queue)[0].id, dead=True)
        rules = "~sync ~sync.* +@connection +@inspect +@produce +qconf|get +enqueue"
        self.disque.command("ACL", "SETUSER", "shop", "on", ">secret", *rules.split())
        client = self.enter(disque.Disque(f"disque://shop:secret@{self.node.address}"))
        self.assertEqual([letter.queue for letter in client.dead_letters("sync")], ["sync"])
        self.assertEqual((client.length("sync"), client.redrive("sync")), (1, 1))
        self.assertRaises(disque.AccessDenied, client.redrive, "sync/*")

    def test_the_patterns_of_the_guide_are_enough(self):
        rules = "~sync ~sync.* ~sync/* +@connection +@consume +@inspect +@produce +qconf|get +enqueue"
        self.disque.command("ACL", "SETUSER", "shop", "on", ">secret", *rules.split())
        url = f"disque://shop:secret@{self.node.address}"
        self.worker = disque.Worker(url)
        handle = self.worker.task(queue="sync", partitioned=True)(give_up).using(partition="a").enqueue()
        self.start()
        self.assertRaises(disque.JobFailed, handle.result, PATIENCE)
        client = self.enter(disque.Disque(url))
        self.assertEqual([letter.queue for letter in client.dead_letters("sync/*")], ["sync/a"])
        self.assertEqual(client.redrive("sync/*"), 1)
