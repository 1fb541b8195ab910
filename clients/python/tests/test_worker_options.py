"""The options that decide how a worker runs its tasks, and what it logs."""

import threading
from unittest import mock

import disque
from disque import asyncio as aio
from disque._core import Core
from servers import PATIENCE, eventually
from support import statistic
from workers import WorkerTest


class Names(WorkerTest):
    def test_processes_with_the_same_host_name_and_pid_differ(self):
        code = """
import os, socket, disque
os.getpid, socket.gethostname = lambda: 1, lambda: "web"
worker = disque.Worker(ADDRESS, max_tasks=1)
worker.on("q")(lambda job: print(disque.Disque(ADDRESS).command("SHOW", job.id, "WORKER")))
worker.run()"""
        self.disque.add_many("q", ["x"] * 2)
        outputs = [self.program(code).communicate(timeout=PATIENCE)[0] for _ in range(2)]
        names = {output.split("b'worker-name', b'")[1].split("'")[0] for output in outputs}
        self.assertEqual([name.endswith(":1") for name in names], [True, True])


class Threads(WorkerTest):
    def test_a_queue_prefix_applies_to_tasks_only(self):
        self.worker = self.package.Worker(self.node.address, queue_prefix="shop:")
        task = self.worker.task(queue="send")(lambda: disque.current_job().queue)
        self.worker.task(queue="other")(lambda: None)
        self.worker.on("plain")(lambda job: job.queue)
        self.worker.select(["send", "shop:other", "plain"], exclude=["other"])
        self.start()
        self.assertEqual(task.enqueue().result(PATIENCE), "shop:send")
        self.assertEqual(self.disque.call("plain", "x", timeout=PATIENCE), b"plain")
        self.assertIsNone(self.disque.queue("shop:other"))

    def test_the_type_of_an_exception_decides_about_a_retry(self):
        errors = {"os": OSError, "timeout": TimeoutError, "denied": PermissionError, "key": KeyError}
        errors |= {"again": disque.TryAgain, "limit": lambda: disque.JobAborted("time-limit")}
        runs = []

        def fail(name):
            runs.append(name)
            raise errors[name]()

        task = self.worker.task(retry_on=(OSError,), give_up_on=PermissionError, max_attempts=2)(fail)
        self.start()
        for name in errors:
            self.assertRaises(disque.JobFailed, task.enqueue(name).result, PATIENCE)
        self.assertEqual([runs.count(name) for name in errors], [2, 2, 1, 1, 2, 2])
        eventually(lambda: self.has_logged("dead-lettered: KeyError"), "it is logged")
        self.assertRaisesRegex(TypeError, "exception classes", self.worker.task, retry_on=["OSError"])

    def test_a_task_with_a_concurrency_leases_no_more_and_leaves_room_for_others(self):
        started, release = threading.Semaphore(0), threading.Semaphore(0)
        self.worker.threads = self.worker.tasks = 4
        video = self.worker.task(queue="video", concurrency=2)(lambda: started.release() or release.acquire())
        mail = self.worker.task(queue="mail")(lambda: "sent")
        videos = [video.enqueue() for _ in range(6)]
        self.start()
        self.addCleanup(release.release, 6)
        self.assertTrue(started.acquire(timeout=PATIENCE))
        for waiting in (4, 3):
            self.assertTrue(started.acquire(timeout=PATIENCE))
            self.assertEqual([mail.enqueue().result(PATIENCE) for _ in range(5)], ["sent"] * 5)
            self.assertEqual(self.disque.length("video"), waiting)
            release.release()
        release.release(4)
        self.assertEqual([each.result(PATIENCE) for each in videos], [True] * 6)
        self.assertRaises(ValueError, self.worker.task, concurrency=0)

    def test_free_slots_share_a_fetch_also_beside_a_task_with_a_concurrency(self):
        release, resume, fetch = threading.Event(), threading.Event(), Core.fetch
        sent = []

        # After the first job, this holds back the fetch that includes the limited task. It asks for one job at a time
        # and competes with the batches, so thread scheduling would decide the number of fetches.
        def fetch_batches_first(core, queues, *arguments, **options):
            while sent and "video" in queues and not resume.is_set():
                yield "sleep", 0.01
            sent.append(queues)
            return (yield from fetch(core, queues, *arguments, **options))

        self.enter(mock.patch.object(Core, "fetch", fetch_batches_first))
        self.worker.threads = self.worker.tasks = 64
        self.worker.task(queue="video", concurrency=1)(lambda: None)
        handles = self.worker.task(queue="q")(lambda: release.wait()).enqueue_many([()] * 70)
        self.start()
        self.addCleanup(release.set)
        self.addCleanup(resume.set)
        eventually(lambda: self.disque.length("q") == 7, "all slots but one are taken")
        resume.set()
        eventually(lambda: self.disque.length("q") == 6, "all slots are taken")
        self.assertLess(statistic(self.disque, "commandstats", "cmdstat_getjob"), 16)
        release.set()
        self.assertEqual([each.result(PATIENCE) for each in handles], [True] * 70)

    def test_each_dead_letter_is_logged_once(self):
        def give_up():
            raise disque.GiveUp("no")

        self.disque.set_policy("by-policy", max_deliveries=2)
        self.worker.on("by-job", "by-policy")(lambda job: 1 / 0)
        tasks = [self.worker.task(give_up), self.worker.task(queue="q", max_attempts=2)(lambda: 1 / 0)]
        ids = [task.enqueue().id for task in tasks]
        ids += [self.disque.add("by-job", "x", max_deliveries=2), self.disque.add("by-policy", "x")]
        stop = self.start()
        for queue in ("give_up", "q", "by-job", "by-policy"):
            eventually(lambda queue=queue: self.disque.dead_letters(queue), "it is dead-lettered")
        stop()
        logged = [line.split() for line in self.logged if "is dead-lettered" in line]
        self.assertCountEqual([words[1] for words in logged], ids)
        self.assertTrue(self.has_logged("of q is dead-lettered: ZeroDivisionError: division by zero"))


class Asyncio(Threads):
    package = aio
