"""The event loop that the `async def` jobs and hooks of a thread worker share."""

import asyncio
import contextvars
import sys
import threading
from contextlib import suppress
from typing import TypedDict

import disque
import django
from asgiref.sync import sync_to_async
from disque.errors import JobFailed
from disque.testing import capture
from django.conf import settings
from django.tasks import task, task_backends
from django.test import override_settings
from programs import CommandTest
from servers import PATIENCE, eventually
from workers import WorkerTest

if not settings.configured:
    settings.configure(INSTALLED_APPS=["disque.django"], USE_TZ=True)
    django.setup()


class Item(TypedDict):
    name: str


class SharedClient:
    """Like an HTTP client: it keeps its connection, and a background task reads the replies."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._writer: asyncio.StreamWriter | None = None
        self._replies: asyncio.Queue[bytes] = asyncio.Queue()
        self._lock = asyncio.Lock()

    async def post(self) -> None:
        async with self._lock:
            if not self._writer:
                reader, self._writer = await asyncio.open_connection("127.0.0.1", self._port)
                self._reading = asyncio.create_task(self._read(reader))
            self._writer.write(b"PING\r\n")
            await asyncio.wait_for(self._replies.get(), PATIENCE)

    async def close(self) -> None:
        if self._writer:
            self._writer.close()

    async def _read(self, reader: asyncio.StreamReader) -> None:
        async for line in reader:
            self._replies.put_nowait(line)


@task
async def locate() -> list[int]:
    return [id(asyncio.get_running_loop()), await sync_to_async(threading.get_ident)()]


async def fail_beside_sibling(how: str, notes: list[str]) -> None:
    async def sibling() -> None:
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            await asyncio.sleep(0.01)
            notes.append(how)
            raise

    async def fail() -> None:
        raise ValueError("declined")

    match how:
        case "gather":
            await asyncio.gather(sibling(), fail())
        case "earlier task":
            earlier = asyncio.create_task(sibling())
            await asyncio.sleep(0)
            await asyncio.gather(earlier, fail())
        case "nested":
            async with asyncio.TaskGroup() as group:
                group.create_task(fail_beside_sibling("gather", notes))
        case "as_completed":
            for each in asyncio.as_completed([sibling(), fail()]):
                await each
        case "wait":
            tasks = [asyncio.create_task(sibling()), asyncio.create_task(fail())]
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_EXCEPTION)
            done.pop().result()


cancelled_in_django: list[str] = []


@task
async def order() -> None:
    try:
        await fail_beside_sibling("gather", cancelled_in_django)
    except ValueError:
        raise disque.GiveUp from None


class Sharing(WorkerTest):
    def setUp(self) -> None:
        super().setUp()
        self.shared = SharedClient(self.node.port)

    def test_tasks_handlers_chunks_and_hooks_share_a_client(self) -> None:
        done = []

        async def post(name: str) -> None:
            await self.shared.post()
            done.append(name)

        async def fail() -> None:
            raise disque.GiveUp

        self.worker.on_start(lambda: post("start"))
        self.worker.on_stop(lambda: post("stop"))
        self.worker.on("plain")(lambda job: post("handler"))
        typed = self.worker.task(max_attempts=1)(post)
        failing = self.worker.task(on_final_failure=lambda *_: post("failure"))(fail)

        @self.worker.task(chunk=2)
        async def chunked(items: list[Item]) -> None:
            await post(items[0]["name"])

        stop = self.start()
        for _ in range(4):
            typed.enqueue("task").result(PATIENCE)
        chunked.enqueue({"name": "chunk"})
        failing.enqueue()
        self.disque.add("plain", "")
        eventually(lambda: len(done) == 8, "all have run")
        stop()
        self.assertCountEqual(done, ["start", *["task"] * 4, "chunk", "failure", "handler", "stop"])

    def test_captured_tasks_share_a_client_and_can_enqueue(self) -> None:
        @self.worker.task
        async def post(depth: int) -> int:
            await self.shared.post()
            return depth and post.enqueue(depth - 1).result() + await (await post.aenqueue(0)).aresult() + 1

        for _ in range(2):
            with capture(eager=True):
                self.assertEqual(post.enqueue(2).result(), 2)

    def test_blocking_waits_for_other_async_jobs_end_in_any_order(self) -> None:
        gates = {name: asyncio.Event() for name in "ab"}
        waiting = []

        @self.worker.task(max_attempts=1)
        async def child(name: str) -> str:
            waiting.append(name)
            await gates[name].wait()
            await self.shared.post()
            return name

        @self.worker.task(max_attempts=1)
        async def parent(name: str) -> str:
            handle = await child.aenqueue(name)
            while name not in waiting:
                await asyncio.sleep(0.01)
            result = handle.result(PATIENCE)
            async with asyncio.timeout(PATIENCE):
                await self.shared.post()
            return result

        @self.worker.on("open")
        async def open_gate(job: disque.Job) -> None:
            gates[job.text].set()

        @self.worker.task(max_attempts=1)
        async def call(name: str) -> None:
            self.disque.call("open", name, timeout=PATIENCE)

        self.start()
        handles = {}
        for name in gates:
            handles[name] = parent.enqueue(name)
            eventually(lambda name=name: name in waiting, "the child runs")
        for name, handle in handles.items():
            call.enqueue(name).result(PATIENCE)
            self.assertEqual(handle.result(PATIENCE), name)

    def test_an_exit_or_a_cancellation_fails_only_its_job(self) -> None:
        async def leave() -> None:
            sys.exit(3)

        @self.worker.task(max_attempts=1)
        async def end(how: str) -> None:
            await self.shared.post()
            match how:
                case "SystemExit":
                    await leave()
                case "SystemExit: 3":
                    await asyncio.gather(leave())
                case "KeyboardInterrupt":
                    raise KeyboardInterrupt
                case "CancelledError":
                    raise asyncio.CancelledError

        self.start()
        for how in ("SystemExit", "SystemExit: 3", "KeyboardInterrupt", "CancelledError"):
            self.assertRaisesRegex(JobFailed, how, end.enqueue(how).result, PATIENCE)
            end.enqueue("").result(PATIENCE)

    def test_a_failed_job_ends_after_the_tasks_that_it_was_waiting_for_are_cancelled(self) -> None:
        notes: list[str] = []

        @self.worker.task(max_attempts=1)
        async def fail(how: str) -> None:
            await fail_beside_sibling(how, notes)

        self.start()
        for how in ("gather", "earlier task", "nested", "as_completed", "wait"):
            with self.subTest(how):
                notes.clear()
                self.assertRaisesRegex(JobFailed, "declined|TaskGroup", fail.enqueue(how).result, PATIENCE)
                self.assertEqual(len(notes), 1)

    def test_so_does_one_that_returns_after_its_time_limit(self) -> None:
        notes: list[str] = []

        @self.worker.task(time_limit=0.1, max_attempts=1)
        async def slow() -> None:
            with suppress(ValueError):
                await fail_beside_sibling("gather", notes)
            await disque.current_job().cancellation.wait_async(PATIENCE)

        self.start()
        self.assertRaisesRegex(JobFailed, "time-limit", slow.enqueue().result, PATIENCE)
        self.assertEqual(notes, ["gather"])

    def test_the_background_tasks_of_a_client_survive_the_failed_job_that_has_started_them(self) -> None:
        background: list[asyncio.Future[object]] = []

        def start() -> asyncio.Future[object]:
            async def serve() -> None:
                await asyncio.gather(asyncio.Event().wait(), asyncio.Event().wait())

            background.append(asyncio.create_task(serve()))
            return background[-1]

        async def use_clients() -> None:
            await self.shared.post()
            await asyncio.wait([start()], timeout=0)
            await asyncio.wait([start(), asyncio.create_task(asyncio.sleep(0))], return_when=asyncio.FIRST_COMPLETED)
            with suppress(TimeoutError):
                await asyncio.wait_for(asyncio.shield(start()), 0.01)
            raise ValueError("declined")

        @self.worker.task(max_attempts=1)
        async def fail() -> None:
            await asyncio.gather(use_clients(), asyncio.Event().wait())

        @self.worker.task(max_attempts=1)
        async def post() -> list[bool]:
            await self.shared.post()
            return [each.done() for each in background]

        self.start()
        self.assertRaisesRegex(JobFailed, "declined", fail.enqueue().result, PATIENCE)
        self.assertEqual(post.enqueue().result(PATIENCE), [False] * 3)

    def test_each_job_has_its_own_context_and_thread_for_blocking_calls(self) -> None:
        variable = contextvars.ContextVar("variable", default="")
        barrier = threading.Barrier(self.worker.threads)

        @self.worker.task(max_attempts=1)
        async def meet() -> list[str]:
            before = variable.get()
            variable.set(disque.current_job().id)
            await asyncio.to_thread(barrier.wait, PATIENCE)
            return [before, variable.get()]

        self.start()
        for handle in [meet.enqueue() for _ in range(2 * self.worker.threads)]:
            self.assertEqual(handle.result(PATIENCE), ["", handle.id])

    def test_a_job_ends_only_after_the_threads_that_it_has_started(self) -> None:
        release = threading.Event()

        @self.worker.task(lease=1)
        async def start() -> None:
            asyncio.get_running_loop().run_in_executor(None, release.wait, PATIENCE)
            disque.current_job().progress("returned")

        self.start()
        handle = start.enqueue()
        eventually(lambda: handle.status().progress == "returned", "its lease is renewed after its return")
        release.set()
        handle.result(PATIENCE)

    def test_a_blocked_loop_costs_the_other_jobs_neither_their_lease_nor_their_time(self) -> None:
        runs, unblocked = [], asyncio.Event()

        @self.worker.task(lease=1, time_limit=1.5, max_attempts=1)
        async def bystander() -> None:
            runs.append(await block.aenqueue())
            await unblocked.wait()

        @self.worker.task(time_limit=2, max_attempts=1)
        async def block() -> None:
            disque.current_job().cancellation.wait(PATIENCE)
            unblocked.set()

        self.start()
        bystander.enqueue().result(PATIENCE)
        [blocker] = runs
        self.assertRaisesRegex(JobFailed, "(?s)time-limit", blocker.result, PATIENCE)
        self.assertIn("in block", blocker.status().error)
        self.assertTrue(self.has_logged("a job of block blocks the event loop"))

    def test_a_time_limit_shows_where_the_coroutine_waits(self) -> None:
        @self.worker.task(time_limit=0.1, max_attempts=1)
        async def slow() -> None:
            await disque.current_job().cancellation.wait_async(PATIENCE)

        self.start()
        handle = slow.enqueue()
        self.assertRaisesRegex(JobFailed, "time-limit", handle.result, PATIENCE)
        self.assertIn("in slow", handle.status().error)

    def test_a_forked_child_has_its_own_loop(self) -> None:
        @self.worker.task
        async def double(number: int) -> int:
            return 2 * number

        with capture(eager=True):
            self.assertEqual(double.enqueue(1).result(), 2)
            self.assertEqual(self.fork(lambda: double.enqueue(2).result())(), 4)
            self.assertEqual(double.enqueue(3).result(), 6)


class Django(WorkerTest):
    def test_async_tasks_share_the_loop_use_the_orm_in_their_thread_and_cancel_siblings(self) -> None:
        # A process that runs Django's async tasks no longer lends its loop, which would affect the other tests.
        self.fork(self.check_tasks)()

    def check_tasks(self) -> None:
        from django.tasks.signals import task_started

        backend = {"BACKEND": "disque.django.DisqueBackend", "OPTIONS": {"url": self.node.address}}
        self.enter(override_settings(TASKS={"default": backend}))
        threads, loops = {}, set()
        task_started.connect(
            lambda task_result, **_: threads.update({task_result.id: threading.get_ident()}), weak=False
        )
        self.worker = task_backends["default"].worker(threads=3)
        self.worker.on_start(lambda: self.note_loop(loops))
        stop = self.start()
        try:
            for result in [locate.enqueue() for _ in range(6)]:
                eventually(lambda result=result: result.refresh() or result.is_finished, "the task has finished")
                self.assertEqual(result.return_value, [*map(id, loops), threads[result.id]])
            failed = order.enqueue()
            eventually(lambda: failed.refresh() or failed.is_finished, "the task has failed")
            self.assertEqual(cancelled_in_django, ["gather"])
        finally:
            stop()

    async def note_loop(self, loops: set[object]) -> None:
        loops.add(asyncio.get_running_loop())


ASYNC_TASKS = """
@worker.task(time_limit=0.2)
async def block(name: str = ""):
    time.sleep(600)

@worker.task(time_limit=0.2)
async def hold_gil(name: str = ""):
    re.match("(a+)+$", "a" * 100 + "b")

@worker.task
async def wait(name: str = ""):
    note("started", name, os.getpid())
    while not os.path.exists(name):
        await asyncio.sleep(0.01)

@worker.task
async def leave_behind(name: str = ""):
    async def linger():
        try:
            await asyncio.sleep(600)
        finally:
            note("cancelled")
    global lingering
    lingering = asyncio.create_task(linger())

@worker.on_stop
async def stop():
    note("stopped")
"""


class Processes(CommandTest):
    def check_bystander_survives(self, queue: str) -> None:
        self.command("--grace", "0.2", code=ASYNC_TASKS)
        handle, first = self.start_job("wait", "a")
        self.assertRaisesRegex(JobFailed, "time.limit", self.enqueue(queue).result, PATIENCE)
        eventually(lambda: len(self.matching("started a ")) == 2, "it runs again")
        self.assertNotIn(str(first), self.matching("started a ")[1])
        self.release("a")
        handle.result(PATIENCE)

    def test_a_job_that_blocks_the_loop_for_good_costs_no_other_job_an_attempt(self) -> None:
        self.check_bystander_survives("block")

    def test_neither_does_one_that_holds_the_gil(self) -> None:
        self.check_bystander_survives("hold_gil")

    def test_a_task_that_a_job_leaves_behind_is_cancelled_after_the_stop_hooks(self) -> None:
        self.command(code=ASYNC_TASKS)
        self.enqueue("leave_behind").result(PATIENCE)
        self.end(self.process)
        self.line("cancelled")
        self.assertLess(self.lines.index("stopped"), self.lines.index("cancelled"))

    def test_a_plain_run_ends_if_its_loop_is_lost(self) -> None:
        code = "import asyncio, os, time, disque\nworker = disque.Worker(ADDRESS, grace=0.1)\nnote = print\n"
        self.enqueue("block")
        process = self.program(code + ASYNC_TASKS + "worker.run()")
        blocked = self.enqueue("wait", "never")
        output = process.communicate(timeout=PATIENCE)[0]
        self.assertIn("WorkerStuck", output)
        self.assertIn("an on_stop hook is skipped", output)
        self.assertEqual(blocked.status().state, "waiting")

    def test_a_signal_interrupts_a_start_hook(self) -> None:
        self.command(code="@worker.on_start\nasync def hang():\n    note('starting')\n    await asyncio.sleep(600)\n")
        self.line("starting")
        self.process.terminate()
        self.assertEqual(self.process.wait(PATIENCE), 0)

    def test_under_gevent_plain_tasks_see_no_running_loop(self) -> None:
        process = self.program("""
from gevent import monkey
monkey.patch_all()
import asyncio, threading, time, disque
worker, loops = disque.Worker(ADDRESS), set()

@worker.task(max_attempts=1)
async def nap(depth: int) -> None:
    loops.add(asyncio.get_running_loop())
    await asyncio.to_thread(time.sleep, 0.01)
    if depth:
        nap.enqueue(depth - 1).result()

@worker.task(max_attempts=1)
def plain() -> None:
    asyncio.run(asyncio.sleep(0))

(running := threading.Thread(target=worker.run)).start()
try:
    for handle in [nap.enqueue(1) for _ in range(3)]:
        handle.result()
    plain.enqueue().result()
finally:
    worker.stop()
    running.join()
print(len(loops))
""")
        self.assertEqual((process.communicate(timeout=PATIENCE)[0], process.returncode), ("1\n", 0))
