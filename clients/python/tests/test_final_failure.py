"""A task's hook `on_final_failure`."""

import asyncio
import functools
import threading
import uuid
from unittest import mock

import disque
from disque import asyncio as aio
from servers import PATIENCE, eventually
from workers import WorkerTest

ORDER = uuid.UUID(int=7)
HANGS = """
import os, time, disque
worker = disque.Worker(ADDRESS)

def note(arguments, error):
    print("final", arguments, type(error).__name__)

@worker.task(time_limit=0.1, max_attempts=1, on_final_failure=note)
def hangs(order: int):
    time.sleep(600)

@worker.task(max_attempts=1, on_final_failure=note)
def crashes(order: int):
    os._exit(1)
"""


class Threads(WorkerTest):
    def setUp(self):
        super().setUp()
        self.calls = []

    def note(self, arguments, error):
        self.calls.append((disque.current_job().queue, arguments, type(error)))

    def failing(self, name, error, **options):
        def run(order: uuid.UUID, note: str = "none"):
            raise error

        return self.worker.task(queue=name, backoff=0.01, **{"on_final_failure": self.note, **options})(run)

    def test_it_is_called_once_for_each_way_to_a_dead_letter_and_for_no_other_end(self):
        async def note_later(arguments, error):
            await asyncio.sleep(0)
            self.note(arguments, error)

        @self.worker.task(time_limit=0.05, max_attempts=2, backoff=0.01, on_final_failure=self.note)
        async def slow(order: uuid.UUID, note: str = "none"):
            await disque.current_job().cancellation.wait_async()
            await asyncio.sleep(0.05)

        @self.worker.task(backoff=0.01, on_final_failure=self.note)
        def recovers():
            if disque.current_job().failures < 4:
                raise OSError

        last = self.failing("last", KeyError(), max_attempts=3).enqueue(ORDER)
        self.failing("foreign", KeyError(), max_attempts=2)
        self.disque.add("foreign", f'{{"order": "{ORDER}"}}')
        self.failing("gives-up", disque.GiveUp(), on_final_failure=note_later).enqueue(ORDER)
        self.failing("type", OSError(), give_up_on=OSError).enqueue(ORDER)
        self.failing("callback", OSError()).after([last], only_if_succeeded=True).enqueue(ORDER)
        slow.enqueue(ORDER)
        stop = self.start()
        recovers.enqueue().result(PATIENCE)
        errors = {"last": KeyError, "foreign": KeyError, "gives-up": disque.GiveUp, "type": OSError}
        errors |= {"callback": disque.GiveUp, "slow": disque.JobAborted}
        eventually(lambda: len(self.calls) >= len(errors), "the hooks have run")
        stop()
        arguments = {"order": ORDER, "note": "none"}
        self.assertCountEqual(self.calls, [(name, arguments, error) for name, error in errors.items()])

    def test_a_hook_that_fails_or_hangs_is_logged_and_frees_its_slot(self):
        self.worker.threads = self.worker.tasks = 1
        self.enter(mock.patch("disque._tasks._final_failure.TIMEOUT", 0.5))
        self.addCleanup((release := threading.Event()).set)
        hooks = {"fails": lambda arguments, error: 1 / 0, "hangs": lambda arguments, error: release.wait()}
        tasks = [self.failing(name, disque.GiveUp("no"), on_final_failure=hook) for name, hook in hooks.items()]
        works = self.worker.task(queue="works")(lambda: 1)
        self.start()
        for task, text in zip(tasks, ["on_final_failure has failed", "has not ended in time"], strict=True):
            self.assertRaisesRegex(disque.JobFailed, "GiveUp: no", task.enqueue(ORDER).result, PATIENCE)
            self.assertEqual(works.enqueue().result(PATIENCE), 1)
            eventually(lambda text=text: self.has_logged(text), text)

    def test_a_stopping_worker_waits_for_it(self):
        async def note(arguments, error):
            self.worker.stop()
            await asyncio.sleep(0.2)
            self.calls.append("hook")

        self.worker.on_stop(lambda: self.calls.append("stop"))
        self.failing("q", disque.GiveUp(), on_final_failure=note).enqueue(ORDER)
        self.start()
        eventually(lambda: len(self.calls) == 2, "the worker stops")
        self.assertEqual(self.calls, ["hook", "stop"])

    def test_a_stopping_worker_gives_up_on_it_after_the_grace_period(self):
        def hang(arguments, error):
            self.calls.append("hook")
            release.wait()

        # Neither limit may be what ends the wait.
        self.enter(mock.patch("disque._tasks._final_failure.TIMEOUT", 10 * PATIENCE))
        client = functools.partial(self.package.Disque, self.node.address, reply_timeout=10 * PATIENCE)
        self.worker = self.package.Worker(client=client, grace=0.05)
        self.failing("q", disque.GiveUp(), on_final_failure=hang)
        self.disque.add("q", f'{{"order": "{ORDER}"}}')
        release = threading.Event()
        self.worker.on_stop(lambda: self.calls.append("stop"))
        self.start()
        self.addCleanup(release.set)
        eventually(lambda: self.calls, "the hook runs")
        self.worker.stop()
        eventually(lambda: "stop" in self.calls, "the worker stops")
        self.assertTrue(self.has_logged("on_final_failure has not ended in time"))


class Asyncio(Threads):
    package = aio


class Supervised(WorkerTest):
    def test_another_process_calls_it_for_a_job_that_hangs_or_crashes(self):
        process = self.program(HANGS, "-m", "disque", "app")
        self.addCleanup(process.wait)
        self.addCleanup(process.terminate)
        watchdog = threading.Timer(3 * PATIENCE, process.terminate)
        watchdog.start()
        self.addCleanup(watchdog.cancel)
        lines = (line for line in process.stdout if line.startswith("final"))
        for queue, error in (("hangs", "JobAborted"), ("crashes", "ProcessDied")):
            self.disque.add(queue, '{"order": 7}')
            self.assertEqual(next(lines), f"final {{'order': 7}} {error}\n")

    def test_only_a_function_is_accepted(self):
        self.assertRaisesRegex(TypeError, "takes a function", self.worker.task, on_final_failure="mark")
