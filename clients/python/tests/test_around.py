"""Asynchronous hooks of `around`."""

import asyncio
import contextlib
import contextvars
import functools

import disque
from disque import asyncio as aio
from servers import PATIENCE, eventually
from workers import WorkerTest

session = contextvars.ContextVar("session")


class AsynchronousHooks(WorkerTest):
    package = aio

    def setUp(self):
        super().setUp()
        self.events = []

    @contextlib.asynccontextmanager
    async def transaction(self, job):
        await asyncio.sleep(0)
        session.set(job.queue)
        try:
            yield
        except Exception as error:
            await asyncio.sleep(0)
            self.events.append(f"rollback {type(error).__name__}")
            raise
        self.events.append("commit")

    def test_they_surround_coroutines_and_plain_functions_in_the_order_of_all_hooks(self):
        @contextlib.contextmanager
        def inner(job):
            self.events.append(f"inner {session.get()}")
            yield

        async def coroutine(divisor: int):
            return f"{session.get()} {1 // divisor}"

        self.worker.around(self.transaction)
        self.worker.around(inner)
        tasks = [self.worker.task(max_attempts=1)(coroutine), self.worker.task(queue="plain")(lambda: session.get())]
        self.start()
        self.assertEqual(tasks[0].enqueue(1).result(PATIENCE), "coroutine 1")
        self.assertEqual(tasks[1].enqueue().result(PATIENCE), "plain")
        self.assertRaisesRegex(disque.JobFailed, "ZeroDivisionError", tasks[0].enqueue(0).result, PATIENCE)
        self.assertEqual(self.events[::2], ["inner coroutine", "inner plain", "inner coroutine"])
        self.assertEqual(self.events[1::2], ["commit", "commit", "rollback ZeroDivisionError"])

    def test_they_see_the_time_limit_of_a_job_that_stops_and_of_one_that_hangs(self):
        @self.worker.task(time_limit=0.05, max_attempts=1)
        async def slow(hangs: bool):
            with contextlib.suppress(*[asyncio.CancelledError] * hangs):
                await asyncio.Event().wait()
            while len(self.events) < 2:
                await asyncio.sleep(0.01)

        self.worker.around(self.transaction)
        self.start()
        for count, hangs in enumerate([False, True], 1):
            self.assertRaisesRegex(disque.JobFailed, "time-limit", slow.enqueue(hangs).result, PATIENCE)
            eventually(lambda count=count: self.events.count("rollback JobAborted") == count, "the hook has seen it")

    def test_a_worker_that_cannot_use_a_hook_refuses_to_start_but_still_enqueues(self):
        class Session(contextlib.AbstractAsyncContextManager):
            async def __aexit__(self, *_):
                pass

        async def coroutine(job):
            pass

        def generator(job):
            yield

        asynchronous = self.transaction, functools.partial(self.transaction), Session
        cases = [(disque, hook, "needs a disque.asyncio.Worker") for hook in asynchronous]
        cases += [(kind, hook, "no context manager") for kind in (disque, aio) for hook in (coroutine, generator)]
        for package, hook, text in cases:
            worker = package.Worker(self.node.address)
            worker.around(hook)
            handle = worker.task(queue="q")(lambda: None).enqueue()
            worker.stop()
            with self.assertRaisesRegex(ValueError, text):
                asyncio.run(worker.run()) if package is aio else worker.run()
            self.assertEqual(handle.status().state, "waiting")
