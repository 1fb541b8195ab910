"""One table of scenarios, with the same results through `capture` and against a real server."""

import asyncio
import contextlib
import contextvars
import pathlib
import subprocess
import sys
import tempfile
import threading
from unittest import mock

import disque
from disque import asyncio as aio
from disque.testing import TemporaryServer, capture
from servers import eventually
from support import ServerTest

NOWHERE = "unused.invalid"
session = contextvars.ContextVar("session")


class Application:
    """Its task `step` notes its name, and then does what `actions` has for that name."""

    def __init__(self, package):
        self.events, self.handles, self.actions = [], [], {}
        self.worker = worker = package.Worker(NOWHERE)
        worker.threads = worker.tasks = 1
        worker.on_start(self.start)
        worker.on_stop(lambda: self.events.append("stop"))
        worker.around(self.open_session)
        self.step = worker.task(max_attempts=1, on_final_failure=self.note_failure)(self.step)

    async def start(self):
        self.events.append("start")

    @contextlib.contextmanager
    def open_session(self, job):
        session.set("session")
        with contextlib.suppress(FileExistsError):
            yield

    def step(self, name: str):
        self.events.append(f"{name} in {session.get()}")
        returned = self.actions.get(name, lambda: name)()
        self.events.append(f"{name} ends")
        return returned

    def note_failure(self, arguments, error):
        self.events.append(f"{arguments['name']} failed: {type(error).__name__}")

    def add(self, name, after=None, **options):
        task = self.step.after(after, only_if_succeeded=True) if after else self.step
        self.handles.append(task.using(**options).enqueue(name))
        return self.handles[-1]

    def adds_while_running(self, names, **options):
        self.actions["a"] = lambda: [self.add(name, **options) for name in names] and None
        self.add("a", **options)

    def raises(self, error):
        def fail():
            raise error

        self.actions["a"] = fail
        return self.add("a", key="k")

    def hands_over(self, **options):
        self.actions["a"] = lambda: self.step.using(**options).successor("b")
        self.add("a", **options)

    def outcomes(self):
        ids = [handle.id for handle in self.handles]
        return [(ids.index(handle.id), handle.status().state) for handle in self.handles]


def ran(names):
    return [event for name in names for event in (f"{name} in session", f"{name} ends")]


DEBOUNCE = {"key": "k", "rerun": True, "replace": True}
OK, CANCELLED, FAILED = "succeeded", "cancelled", "failed"
#: Each scenario enqueues, and may let the worker `run` in between. Then come the events of all runs, and for each
#: handle the number of the first handle with the same job, and its state.
SCENARIOS = {
    "no key": (lambda app, run: [app.add(name) for name in "ab"], ran("ab"), [(0, OK), (1, OK)]),
    "one key": (lambda app, run: [app.add(name, key="k") for name in "abc"], ran("a"), [(0, OK)] * 3),
    "two keys": (lambda app, run: [app.add(name, key=name) for name in "ab"], ran("ab"), [(0, OK), (1, OK)]),
    "a key after its job": (
        lambda app, run: [app.add("a", key="k"), run(), app.add("b", key="k")],
        [*ran("a"), "stop", "start", *ran("b")],
        [(0, OK), (1, OK)],
    ),
    "a key after a cancellation": (
        lambda app, run: [app.add("a", key="k").cancel(), app.add("b", key="k")],
        ran("b"),
        [(0, CANCELLED), (1, OK)],
    ),
    "a window": (
        lambda app, run: [app.add("a", key="k", window=600), run(), app.add("b", key="k", window=600), app.add("c")],
        [*ran("a"), "stop", "start", *ran("c")],
        [(0, OK), (0, OK), (2, OK)],
    ),
    "replace": (
        lambda app, run: [app.add(name, key="k", replace=True) for name in "ab"],
        ran("b"),
        [(0, CANCELLED), (1, OK)],
    ),
    "a running job holds its key": (
        lambda app, run: app.adds_while_running("b", key="k"),
        ran("a"),
        [(0, OK), (0, OK)],
    ),
    "replace follows a running job": (
        lambda app, run: app.adds_while_running("b", key="k", replace=True),
        ran("ab"),
        [(0, OK), (1, OK)],
    ),
    "a successor with the same key": (lambda app, run: app.hands_over(key="k"), ran("ab"), [(0, OK)]),
    "rerun in a burst": (
        lambda app, run: [app.add(name, key="k", rerun=True) for name in "abc"],
        ran("ac"),
        [(0, OK), (1, CANCELLED), (2, OK)],
    ),
    "rerun with replace": (
        lambda app, run: [app.add(name, key="k", rerun=True, replace=True) for name in "ab"],
        ran("b"),
        [(0, CANCELLED), (1, OK)],
    ),
    "rerun during a run": (
        lambda app, run: app.adds_while_running("bc", key="k", rerun=True),
        ran("ac"),
        [(0, OK), (1, CANCELLED), (2, OK)],
    ),
    "rerun with replace during a run and after it": (
        lambda app, run: [
            app.adds_while_running("b", **DEBOUNCE),
            app.actions.update(x=lambda: app.add("c", **DEBOUNCE) and None),
            app.add("x"),
        ],
        ran("axc"),
        [(0, OK), (1, OK), (2, CANCELLED), (3, OK)],
    ),
    "a failure releases the key": (
        lambda app, run: [app.raises(KeyError()), run(), app.add("b", key="k")],
        ["a in session", "a failed: KeyError", "stop", "start", *ran("b")],
        [(0, FAILED), (1, OK)],
    ),
    "a hook suppresses the error": (lambda app, run: app.raises(FileExistsError()), ["a in session"], [(0, OK)]),
    # The server knows of the hook once a worker has run.
    "a callback of a cancelled job": (
        lambda app, run: [app.add("x"), run(), app.add("b", after=[app.add("a")]), app.handles[1].cancel()],
        [*ran("x"), "stop", "start", "b failed: GiveUp"],
        [(0, OK), (1, CANCELLED), (2, FAILED)],
    ),
}


class Scenarios(ServerTest):
    def check(self, environment):
        for package in (disque, aio):
            for name, (scenario, events, outcomes) in SCENARIOS.items():
                with self.subTest(name, package=package.__name__), environment(app := Application(package)) as run:
                    scenario(app, run)
                    run()
                    self.assertEqual((app.events, app.outcomes()), (["start", *events, "stop"], outcomes))

    def test_against_a_server(self):
        @contextlib.contextmanager
        def environment(app):
            def run():
                worker, is_async = app.worker, isinstance(app.worker, aio.Worker)
                thread = threading.Thread(target=(lambda: asyncio.run(worker.run())) if is_async else worker.run)
                thread.start()
                try:
                    eventually(is_done, "all jobs have ended")
                finally:
                    worker.stop()
                    thread.join()

            def is_done():
                return not client.command("JSCAN", "BUSYLOOP", "QUEUE", "step", "STATE", "queued", "STATE", "active")[1]

            with TemporaryServer() as server, disque.Disque(server.address) as client:
                server.attach(app.worker)
                yield run

        # A worker stops only after its wait for a job.
        for module in ("_slots", "_async_slots"):
            self.enter(mock.patch(f"disque._worker.{module}.WAIT", 0.02))
        self.check(environment)

    def check_capture(self, run):
        @contextlib.contextmanager
        def environment(app):
            def run_past_errors():
                with contextlib.suppress(KeyError, disque.GiveUp):
                    run(tasks)

            with capture(hooks=True) as tasks:
                yield run_past_errors

        self.check(environment)

    def test_through_run(self):
        self.check_capture(lambda tasks: tasks.run())

    def test_through_arun(self):
        self.check_capture(lambda tasks: asyncio.run(tasks.arun()))


class Captures(ServerTest):
    def test_a_prepared_task_needs_no_server_and_other_jobs_reach_theirs(self):
        ran, client = [], disque.Disque(NOWHERE)
        task = disque.Worker(NOWHERE).task(queue="q", prepared=30)(lambda n: ran.append(n))
        real = self.enter(disque.Disque(self.enter(TemporaryServer()).address))
        plain = real.add("q", "x")
        with capture() as tasks:
            committed, dropped = (task.enqueue(n) for n in range(2))
            self.assertEqual(real.cancel(dropped.id, plain), 2)
            self.assertEqual(client.enqueue(committed.id, dropped.id), 1)
            tasks.run()
            self.assertEqual(ran, [0])

    def test_a_prepared_task_runs_if_the_test_replaces_its_commit(self):
        task = disque.Worker(NOWHERE).task(queue="q", prepared=30)(lambda n: n)
        for eager in (False, True):
            with self.subTest(eager=eager), capture(eager=eager) as tasks, mock.patch.object(disque.Disque, "enqueue"):
                handle = task.enqueue(17)
                disque.Disque(NOWHERE).enqueue(handle.id)
                if not eager:
                    tasks.run()
                self.assertEqual(handle.result(), 17)

    def test_a_failed_task_is_not_cancelled_but_can_be_discarded(self):
        with capture() as tasks:
            handle = disque.Worker(NOWHERE).task(queue="q")(lambda: 1 / 0).enqueue()
            self.assertRaises(ZeroDivisionError, tasks.run)
            self.assertEqual([handle.cancel(discard=each) for each in (False, True, True)], [False, True, False])

    def test_a_duplicate_is_listed_but_does_not_run(self):
        ran = []
        task = disque.Worker(NOWHERE).task(queue="q", key="k")(lambda n: ran.append(n))
        with capture() as tasks:
            handles = [task.enqueue(1), task.enqueue(2)]
            self.assertEqual(tasks.calls(task), [{"n": 1}, {"n": 2}])
            listed = [(each.id, each.options["key"]) for each in tasks.enqueued]
            self.assertEqual(listed, [(handles[0].id, "k")] * 2)
            tasks.run()
            self.assertEqual((ran, handles[1].status().state), ([1], OK))

    def test_a_job_that_a_test_removes_from_the_list_releases_its_key(self):
        task = disque.Worker(NOWHERE).task(queue="q", key="k")(lambda n: n)
        with capture() as tasks:
            task.enqueue(1)
            tasks.enqueued.clear()
            handle = task.enqueue(2)
            tasks.run()
            self.assertEqual(handle.result(), 2)

    def test_without_the_option_no_hook_of_the_worker_runs(self):
        app = Application(disque)
        with capture(eager=True):
            self.assertRaisesRegex(LookupError, "session", app.add, "a")
        self.assertEqual(app.events, ["a failed: LookupError"])

    def test_an_eager_rerun_waits_for_the_running_job_and_a_job_for_the_start_hooks(self):
        for package in (disque, aio):
            app = Application(package)
            app.worker.on_start(lambda app=app: app.add("d") and app.events.append("started"))
            with capture(eager=True, hooks=True):
                app.adds_while_running("bc", key="k", rerun=True)
            self.assertLess(app.events.index("started"), app.events.index("d in session"))
            self.assertEqual([each for each in app.events if each[0] != "d"], ["start", "started", *ran("ac"), "stop"])

    def test_the_hooks_and_jobs_of_an_asyncio_worker_share_one_event_loop(self):
        worker, loops = aio.Worker(NOWHERE), []

        async def note():
            loops.append(asyncio.get_running_loop())

        @worker.around
        @contextlib.asynccontextmanager
        async def hook(job):
            yield await note()

        task = worker.task(worker.on_start(worker.on_stop(note)))
        with capture(hooks=True) as tasks:
            task.enqueue_many([(), ()])
            tasks.run()
        self.assertEqual(loops, loops[:1] * 6)


FIXTURES = """
import disque, pytest

worker = disque.Worker(ADDRESS)
early = worker.task(queue="early")(lambda: None)
early.enqueue()

@pytest.mark.parametrize("number", [1, 2])
def test_attached(disque_server, disque_client, number):
    disque_server.attach(worker)
    early.enqueue()
    worker.task(queue=f"late{number}")(lambda: None).enqueue()
    assert disque_client.length("early") == disque_client.length(f"late{number}") == 1

def test_afterwards():
    early.enqueue()
"""


class Fixtures(ServerTest):
    def test_the_tasks_of_a_module_use_the_server_of_a_test_until_it_ends(self):
        node = self.server()
        directory = pathlib.Path(self.enter(tempfile.TemporaryDirectory()))
        (directory / "test_app.py").write_text(f"ADDRESS = {node.address!r}\n{FIXTURES}")
        result = subprocess.run([sys.executable, "-m", "pytest"], cwd=directory, capture_output=True, text=True)
        self.assertIn("3 passed", result.stdout)
        self.assertEqual([self.client(node).length(queue) for queue in ("early", "late1")], [2, 0])


class PlainJobs(ServerTest):
    def test_a_capture_keeps_them_from_the_server(self):
        node = self.server()
        client = self.client(node)
        with capture():
            for call in (client.add, client.call, lambda *job: client.prepared(*job).__enter__()):
                self.assertRaisesRegex(RuntimeError, "refuses a plain job for q", call, "q", "x")
            self.assertRaisesRegex(RuntimeError, "plain job", client.add_many, "q", ["x"])
            self.assertRaisesRegex(RuntimeError, "plain job", asyncio.run, aio.Disque(node.address).add("q", "x"))
        client.add("q", "x")
        self.assertEqual(client.length("q"), 1)
