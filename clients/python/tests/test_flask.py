"""Jobs that push a context of Flask and never pop it, in either worker."""

import contextlib
import contextvars
import tempfile

import disque.asyncio
import flask
import flask_sqlalchemy
import sqlalchemy
from servers import PATIENCE
from workers import WorkerTest


class Threads(WorkerTest):
    def setUp(self):
        super().setUp()
        self.app = flask.Flask("shop")
        self.app.config["SQLALCHEMY_DATABASE_URI"] = f"sqlite:///{self.enter(tempfile.TemporaryDirectory())}/shop.db"
        self.app.config["SQLALCHEMY_ENGINE_OPTIONS"] = {"pool_size": 1, "max_overflow": 0, "pool_timeout": 0}
        self.database = flask_sqlalchemy.SQLAlchemy(self.app)
        self.worker.threads = self.worker.tasks = 1
        # Sessions are found by the address of their context, so none may be freed and have its address reused.
        self.contexts = []

    def push(self):
        if not flask.has_app_context():
            self.contexts.append(self.app.app_context())
            self.contexts[-1].push()

    def query(self):
        return self.database.session.scalar(sqlalchemy.text("select 1"))

    def results(self, function):
        """Run three jobs, one after the other."""
        task = self.worker.task(max_attempts=1)(function)
        self.start()
        return [task.enqueue().result(PATIENCE) for _ in range(3)]

    def test_a_function_returns_its_connection(self):
        def count():
            self.push()
            return self.query()

        self.assertEqual(self.results(count), [1, 1, 1])

    def test_a_coroutine_returns_its_connection(self):
        async def count():
            self.push()
            return self.query()

        self.assertEqual(self.results(count), [1, 1, 1])

    def test_a_hook_returns_its_connection(self):
        self.worker.around(lambda job: contextlib.nullcontext(self.push()))
        self.assertEqual(self.results(self.query), [1, 1, 1])

    def test_nested_contexts_are_all_popped(self):
        popped = []
        self.app.teardown_request(lambda error: popped.append("request"))
        self.app.teardown_appcontext(lambda error: popped.append("app"))

        def render():
            self.app.app_context().push()
            self.app.app_context().push()
            self.app.test_request_context().push()

        self.results(render)
        self.assertEqual(popped, ["request", "app", "app"] * 3)

    def test_the_next_job_sees_neither_g_nor_a_context_variable(self):
        user = contextvars.ContextVar("user", default=None)

        def log_in():
            self.push()
            seen = [flask.g.get("user"), user.get()]
            flask.g.user = "alice"
            user.set("alice")
            return seen

        self.assertEqual(self.results(log_in), [[None, None]] * 3)

    def test_teardown_gets_the_error_of_the_job(self):
        errors = []
        self.app.teardown_appcontext(lambda error: errors.append(repr(error)))

        def fail():
            self.push()
            raise KeyError("order")

        self.assertRaises(disque.JobFailed, self.results, fail)
        self.assertEqual(errors, ["KeyError('order')"])

    def test_an_error_in_teardown_is_logged_and_fails_no_job(self):
        self.app.teardown_appcontext(lambda error: 1 / 0)
        self.assertEqual(self.results(self.push), [None] * 3)
        self.assertTrue(self.has_logged("a Flask context that the job has left open could not be popped"))


class Asyncio(Threads):
    package = disque.asyncio

    def test_the_context_of_a_start_hook_stays(self):
        popped = []
        self.app.teardown_appcontext(popped.append)
        self.worker.on_start(self.push)
        self.assertEqual((self.results(lambda: flask.current_app.name), popped), (["shop"] * 3, []))
