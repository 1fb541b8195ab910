"""The outbox's API, on SQLite. tests/clients/outbox has the sender's rules, PostgreSQL and faults."""

import asyncio
import itertools
import json
import subprocess
import sys
import tempfile
import threading
import time
import uuid
from datetime import timedelta
from unittest import mock

import pydantic
from disque import JobFailed, Worker, opentelemetry
from disque import asyncio as aio
from disque.sqlalchemy import Outbox, outbox_table
from disque.testing import capture
from opentelemetry.sdk.trace import TracerProvider
from servers import PATIENCE, eventually
from sqlalchemy import Connection, MetaData, NullPool, create_engine, event, exc, text
from sqlalchemy.ext.asyncio import (
    AsyncConnection,
    AsyncSession,
    async_scoped_session,
    async_sessionmaker,
    create_async_engine,
)
from sqlalchemy.orm import Session, scoped_session, sessionmaker
from support import ServerTest
from werkzeug.local import LocalProxy


class Parcel(pydantic.BaseModel, extra="forbid"):
    weight: int = 1


class OutboxTest(ServerTest):
    def setUp(self):
        self.node, self.shipped, metadata = self.server(), [], MetaData()
        self.path = self.enter(tempfile.TemporaryDirectory()) + "/shop.db"
        self.engine = create_engine(f"sqlite:///{self.path}")
        self.addCleanup(self.engine.dispose)
        self.worker = Worker(self.node.address)
        self.ship = self.worker.task(queue="ship")(lambda order: self.shipped.append(order))
        self.outbox = Outbox(self.worker, self.engine, metadata, poll=timedelta(milliseconds=10))
        metadata.create_all(self.engine)

    def commit(self, task, *values):
        with self.engine.begin() as connection:
            for value in values:
                self.assertIsNone(self.outbox.enqueue(connection, task, value))

    def count(self):
        with self.engine.connect() as connection:
            return connection.scalar(text("SELECT count(*) FROM disque_outbox"))


class Doubles(OutboxTest):
    """What an application's tests pass instead of a session."""

    BLOCKING = (Connection, Session, scoped_session)
    ASYNC = (AsyncConnection, AsyncSession, async_scoped_session)

    def enqueue(self, session):
        if isinstance(session, self.ASYNC):
            asyncio.run(self.outbox.aenqueue(session, self.ship, 1))
        else:
            self.outbox.enqueue(session, self.ship, 1)

    def flush(self, session):
        if isinstance(session, self.ASYNC):
            asyncio.run(self.outbox.aflush(session))
        else:
            self.outbox.flush(session)

    def test_a_mock_gets_the_insert(self):
        for kind in self.BLOCKING + self.ASYNC:
            with self.subTest(kind.__name__):
                self.enqueue(session := mock.MagicMock(spec=kind))
                self.assertEqual(session.mock_calls, [mock.call.execute(mock.ANY, {"queue": "ship", "job": mock.ANY})])
                if kind in self.ASYNC:
                    session.execute.assert_awaited_once()

    def test_a_subclass_without_a_database_gets_the_insert(self):
        queues = []

        def execute(self, statement, row):
            queues.append(row["queue"])
            return asyncio.sleep(0) if isinstance(self, Doubles.ASYNC) else None

        fakes = [type("Fake", (kind,), {"execute": execute}) for kind in self.BLOCKING + self.ASYNC]
        sessions = [object.__new__(fake) for fake in fakes]
        sessions += [fake() for fake in fakes if issubclass(fake, (Session, AsyncSession))]
        for session in sessions:
            self.enqueue(session)
        self.assertEqual(queues, ["ship"] * 8)

    def test_a_session_whose_execute_is_patched_does_not_connect(self):
        engine = create_async_engine(f"sqlite+aiosqlite:///{self.path}/missing")
        for session in (Session(engine.sync_engine), scoped_session(sessionmaker()), AsyncSession(engine)):
            with self.subTest(type(session).__name__), mock.patch.object(session, "execute") as execute:
                self.enqueue(session)
                execute.assert_called_once()

    def test_a_session_whose_class_is_patched_does_not_connect(self):
        engine = create_async_engine(f"sqlite+aiosqlite:///{self.path}/missing")
        for each in (engine, engine.execution_options(schema_translate_map={None: "acme"})):
            blocking, scoped = Session(each.sync_engine), async_scoped_session(async_sessionmaker(each), int)
            cases = [(AsyncSession, AsyncSession(each)), (AsyncSession, scoped), (Session, AsyncSession(each))]
            cases += [(Session, blocking), (Session, scoped_session(lambda blocking=blocking: blocking))]
            cases += [(async_scoped_session, scoped), (scoped_session, scoped_session(sessionmaker(each.sync_engine)))]
            for (kind, session), autospec in itertools.product(cases, (None, True)):
                patch = mock.patch.object(kind, "execute", autospec=autospec)
                with self.subTest(kind=kind, session=session, autospec=autospec), patch as execute:
                    execute.return_value = mock.Mock(all=list, _is_cursor=False, raw=None)
                    self.enqueue(session)
                    with capture():
                        self.flush(session)
                    self.assertEqual(execute.call_count, 2)

    def test_a_session_whose_execute_is_wrapped_finds_its_bind(self):
        table = self.outbox._router._declared
        engine = create_async_engine(f"sqlite+aiosqlite:///{self.path}", poolclass=NullPool)
        factory = sessionmaker(binds={table: self.engine})
        for session in (factory(), scoped_session(factory)):
            with mock.patch.object(session, "execute", wraps=session.execute):
                self.enqueue(session)
            session.commit()

        async def main():
            async with AsyncSession(binds={table: engine}) as session, session.begin():
                with mock.patch.object(session, "execute", wraps=session.execute):
                    await self.outbox.aenqueue(session, self.ship, 1)

        asyncio.run(main())
        self.assertEqual(self.count(), 3)

    def test_a_proxy_of_a_scoped_session_need_not_be_callable(self):
        session = scoped_session(sessionmaker(self.engine))
        self.enqueue(type("Proxy", (), {"__class__": scoped_session, "__getattr__": session.__getattribute__})())
        session.commit()
        self.assertEqual(self.count(), 1)

    def test_a_capture_reads_through_a_mock(self):
        blocking, session = mock.MagicMock(spec=scoped_session), mock.AsyncMock(spec=AsyncSession)
        blocking.execute.return_value = session.execute.return_value = mock.Mock(all=list)
        with capture():
            self.outbox.flush(blocking)
            asyncio.run(self.outbox.aflush(session))
        self.assertEqual((blocking.execute.call_count, session.execute.await_count), (1, 1))

    def test_a_proxy_of_a_session_enqueues(self):
        async def main():
            engine = create_async_engine(f"sqlite+aiosqlite:///{self.path}")
            try:
                async with AsyncSession(engine) as session, session.begin():
                    await self.outbox.aenqueue(LocalProxy(lambda: session), self.ship, 1)
            finally:
                await engine.dispose()

        asyncio.run(main())
        self.assertEqual(self.count(), 1)


class Enqueueing(OutboxTest):
    def test_a_row_follows_its_savepoint_and_its_transaction(self):
        with capture(eager=True), Session(self.engine) as session:
            for end in ("rollback", "commit"):
                self.outbox.enqueue(session, self.ship, end)
                with session.begin_nested():
                    self.outbox.enqueue(session, self.ship, f"released before {end}")
                with session.begin_nested() as savepoint:
                    self.outbox.enqueue(session, self.ship, "undone")
                    savepoint.rollback()
                self.outbox.flush()
                self.assertEqual(self.shipped, [])
                getattr(session, end)()
            self.outbox.flush()
        self.assertEqual((self.shipped, self.count()), (["commit", "released before commit"], 0))

    def test_listeners_see_the_table_of_the_metadata(self):
        table, seen = outbox_table(metadata := MetaData()), []
        table.info["audited"] = False
        outbox, session = Outbox(self.worker, self.engine, metadata), self.enter(Session(self.engine))

        def note(listener, statement):
            if statement.is_dml:
                seen.append((listener, statement.table.info, statement.table is table))

        event.listen(session, "do_orm_execute", lambda state: note("session", state.statement))
        event.listen(self.engine, "before_execute", lambda _, statement, *rest: note("engine", statement))
        outbox.enqueue(session, self.ship, 1)
        with capture():
            outbox.flush(session)
        outbox.enqueue(session, self.ship, 2)
        session.commit()
        outbox.flush()
        listeners = ["session", "engine"] * 3 + ["engine"] * 2
        self.assertEqual(seen, [(each, {"audited": False}, True) for each in listeners])

    def test_a_capture_reads_through_the_session_of_a_test(self):
        task = self.worker.task(lambda session, task: None).using(delay=5, max_len=3)
        session = scoped_session(sessionmaker(self.engine))
        self.addCleanup(session.remove)
        with capture() as tasks:
            self.outbox.enqueue(session, task, session=1, task=2)
            self.outbox.flush(session)
            task.enqueue(session=1, task=2)
        moved, direct = tasks.enqueued
        self.assertEqual((moved.arguments, moved.options), (direct.arguments, direct.options))

    def test_a_capture_gets_a_row_once_although_a_rollback_brings_it_back(self):
        self.commit(self.ship, 1)
        for _ in range(2):
            with capture() as tasks, Session(self.engine) as session:
                self.outbox.flush(session)
                session.rollback()
                self.outbox.flush(session)
                self.assertEqual(tasks.calls(self.ship), [{"order": 1}])

    def test_bad_input_raises_before_any_sql_and_good_input_takes_one_statement(self):
        statements, session = [], self.enter(Session(self.engine))
        event.listen(self.engine, "before_cursor_execute", lambda *args: statements.append(args[2]))
        options = [{"prepared": 1}, {"asynchronous": True}, {"group": "g", "barrier": True}, {"lease": timedelta(0)}]
        options += [{"rerun": True}, {"window": 1}, {"replace": True}, {"priority": "high"}, {"priority": 1.5}]
        options += [{"key": "k", "max_wait": 1}]
        options += [{"key": uuid.uuid4()}, {"key": b"\xff"}, {"group": "\ud800"}, {"attributes": {"a": []}}]
        tasks = [print, "ship", self.worker.task(queue="\0")(abs), *(self.ship.using(**each) for each in options)]
        tasks += [self.ship.after([self.ship.handle("no ID")])]
        calls = [(session, task, 1) for task in tasks] + [(session, self.ship), (session, self.ship, object())]
        calls += [(other, self.ship, 1) for other in (self.engine, self.engine.pool, None, AsyncSession())]
        for call in calls:
            self.assertRaises((TypeError, ValueError), self.outbox.enqueue, *call)
        self.assertRaisesRegex(TypeError, "AsyncSession", asyncio.run, self.outbox.aenqueue(session, self.ship, 1))
        self.assertRaisesRegex(ValueError, "only within capture", self.outbox.flush, session)
        self.outbox.enqueue(session, self.ship.using(key=17, group=b"g", barrier=False, prepared=None), 1)
        self.assertEqual(len(statements), 1)

    def stored(self):
        with self.engine.connect() as connection:
            return connection.execute(text("SELECT job, error FROM disque_outbox WHERE id > 0")).all()

    def test_a_row_has_the_options_of_callbacks_and_of_debouncing(self):
        member = self.ship.enqueue(0)
        tasks = [self.ship.after([member]), self.ship.after([member], only_if_succeeded=False), self.ship.after([])]
        for task in (*tasks, self.ship.using(key="k", replace=True, max_wait=1.5)):
            self.commit(task, 1)
        self.assertEqual(
            [(job["options"], job.get("members")) for job in (json.loads(row.job) for row in self.stored())],
            [
                ({"if_succeeded": True}, [member.id]),
                ({}, [member.id]),
                ({}, []),
                ({"key": "k", "replace": True, "max_wait": 1500}, None),
            ],
        )
        self.outbox.flush()
        member.cancel()
        client = self.client(self.node)
        eventually(lambda: (client.length("ship"), client.length("ship.dead")) == (3, 1), "one callback has failed")

    def test_an_earlier_callback_that_the_server_cannot_hold_is_left_to_its_worker(self):
        self.enter(mock.patch("disque._outbox._limits.MAX_MEMBERS", 1))
        ids = [each.id for each in self.ship.using(delay=600).enqueue_many([(1,), (2,)])]
        body = json.dumps({"$after": [["ship", id] for id in ids], "$body": {"order": 3}})
        row = json.dumps({"version": 1, "token": "t", "body": body, "options": {}, "members": ids})
        with self.engine.begin() as connection:
            insert = "INSERT INTO disque_outbox (queue, job, created) VALUES ('ship', :row, CURRENT_TIMESTAMP)"
            connection.execute(text(insert), {"row": row})
        self.outbox.flush()
        client = self.client(self.node)
        shown = client.show(client.fetch("ship")[0].id)
        self.assertEqual((shown["body"], shown.keys() & {"task-format", "after"}), (body, set()))

    def test_a_callback_whose_members_the_sender_may_not_read_holds_up_no_other_row(self):
        client = self.client(self.node)
        self.commit(self.ship.after([self.ship.handle(client.add("secret", "x"))]), 1)
        self.commit(self.ship, 2)
        client.command("ACL", "SETUSER", "default", "resetkeys", "~ship")
        for _ in range(2):
            self.outbox.flush()
            self.commit(self.ship, 3)
        self.assertEqual([(row.error or "")[:6] for row in self.stored()], ["NOPERM", ""])
        with self.engine.connect() as connection:
            self.assertIsNotNone(connection.scalar(text("SELECT due FROM disque_outbox WHERE error IS NOT NULL")))

    def test_the_constructor_checks_its_arguments(self):
        for poll in (0, -1, float("nan"), "often", None):
            self.assertRaisesRegex(ValueError, "poll", Outbox, self.worker, self.engine, MetaData(), poll=poll)
        for engine in (create_async_engine("sqlite+aiosqlite://"), "sqlite://", Session()):
            self.assertRaisesRegex(TypeError, "Engine", Outbox, self.worker, engine, MetaData())
        for schema in ("", 1, "a\0"):
            self.assertRaisesRegex(ValueError, "schema", Outbox, self.worker, self.engine, MetaData(), schema=schema)
        mysql = create_engine("mysql://", module=mock.MagicMock(paramstyle="format"))
        self.assertRaisesRegex(ValueError, "not mysql", Outbox, self.worker, mysql, MetaData())

    def test_sqlalchemy_and_greenlet_are_optional(self):
        for missing, module in (("sqlalchemy", "disque.asyncio"), ("greenlet", "disque.sqlalchemy")):
            program = f"import sys; sys.modules['{missing}'] = None; import {module}"
            subprocess.run([sys.executable, "-c", program], check=True)


class Sending(OutboxTest):
    def test_the_body_keeps_its_markers(self):
        @self.worker.task
        def weigh(parcel: Parcel):
            pass

        self.commit(weigh.using(key="stored"), Parcel())
        self.outbox.flush()
        weigh.using(key="direct").enqueue(Parcel())
        bodies = [job.text for job in self.client(self.node).fetch("weigh", count=2)]
        self.assertEqual(bodies, ['{"parcel":{"weight":1,"$disque.unset":["weight"]}}'] * 2)

    def test_the_job_continues_the_trace_of_its_producer(self):
        opentelemetry.enable(provider := TracerProvider())
        self.addCleanup(opentelemetry.disable)
        with provider.get_tracer("shop").start_as_current_span("request") as span:
            self.commit(self.ship, 1)
        self.outbox.flush()
        [job] = self.client(self.node).fetch("ship")
        self.assertIn(f"{span.get_span_context().trace_id:032x}", job.attributes["traceparent"])

    def test_a_row_leaves_the_options_of_its_task_unchanged(self):
        opentelemetry.enable(TracerProvider())
        self.addCleanup(opentelemetry.disable)
        self.commit(task := self.ship.using(delay=60, ttl=30), 1)
        opentelemetry.disable()
        shown = self.client(self.node).show(task.enqueue(2).id)
        self.assertFalse(shown.get("attributes"))
        self.assertGreater(shown["ttl"], 60)

    def test_flush_raises_the_errors_of_the_database(self):
        self.assertRaises(exc.OperationalError, Outbox(self.worker, create_engine("sqlite://"), MetaData()).flush)

    def test_a_worker_sends_only_between_its_start_and_stop_hooks(self):
        seen = []
        for register in (self.worker.on_start, self.worker.on_stop):
            register(lambda: seen.append("disque-outbox" in [each.name for each in threading.enumerate()]))
        self.commit(self.ship, 1)
        (thread := threading.Thread(target=self.worker.run, daemon=True)).start()
        eventually(lambda: self.shipped and not self.count(), "the task has run")
        self.worker.stop()
        thread.join(PATIENCE)
        self.assertEqual(seen, [False, False])

    def test_only_an_outbox_that_is_created_after_the_start_is_refused(self):
        def create():
            Outbox(self.worker, self.engine, MetaData())

        self.worker.on_start(create)
        late = self.worker.task(queue="late", max_attempts=1)(create).enqueue()
        (thread := threading.Thread(target=self.worker.run, daemon=True)).start()
        self.assertRaisesRegex(JobFailed, "would send nothing", late.result, PATIENCE)
        self.worker.stop()
        thread.join(PATIENCE)

    def test_asyncio(self):
        async def main():
            worker, engine = aio.Worker(self.node.address), create_async_engine(f"sqlite+aiosqlite:///{self.path}")
            outbox = Outbox(worker, engine, MetaData())
            self.assertRaisesRegex(TypeError, "use aflush", outbox.flush)

            @worker.task
            async def stop():
                worker.stop()

            async with engine.begin() as connection:
                with capture(eager=True):
                    await outbox.aenqueue(connection, self.ship, 1)
                    await outbox.aflush(connection)
                await outbox.aenqueue(connection, stop)
            await asyncio.wait_for(worker.run(), PATIENCE)
            await engine.dispose()

        asyncio.run(main())
        self.assertEqual((self.shipped, self.count()), ([1], 0))

    def test_a_sender_reads_fewer_rows_if_a_batch_takes_all_its_time(self):
        self.commit(self.ship, *range(10))
        self.slow_down(1)
        self.outbox.flush()
        self.assertEqual(self.client(self.node).length("ship"), 10)

    def test_a_sender_starts_no_send_when_its_time_is_up(self):
        self.commit(self.ship, 1)
        self.slow_down(5)
        self.assertRaises(TimeoutError, self.outbox.flush)
        self.assertEqual(self.count(), 1)

    def test_waiting_for_a_busy_pool_leaves_time_to_send(self):
        self.commit(self.ship, 1)
        lags = self.slow_down(0)
        event.listen(self.engine, "checkout", lambda *_: lags.append(5))
        self.outbox.flush()
        self.assertEqual(self.client(self.node).length("ship"), 1)

    def test_waiting_for_a_busy_pool_leaves_time_to_send_with_asyncio(self):
        async def main():
            engine, lags = create_async_engine(f"sqlite+aiosqlite:///{self.path}"), self.slow_down(0)
            event.listen(engine.sync_engine, "checkout", lambda *_: lags.append(5))
            try:
                await Outbox(aio.Worker(self.node.address), engine, MetaData()).aflush()
            finally:
                await engine.dispose()

        self.commit(self.ship, 1)
        asyncio.run(main())
        self.assertEqual(self.client(self.node).length("ship"), 1)

    def test_failing_queues_do_not_take_turns_in_blocking_another(self):
        for queue in ("paused-1", "paused-2"):
            self.client(self.node).command("PAUSE", queue, "in")
            self.commit(self.worker.task(queue=queue, group="g")(abs), *range(200))
        self.commit(self.ship, 1)
        self.slow_down(0.011)
        with self.assertLogs("disque", "WARNING"):
            self.outbox.flush()
        self.assertEqual(self.count(), 400)

    def slow_down(self, seconds):
        """Make each row that the sender asks for seem to take so long. Return the list of all lags."""
        lags = []
        self.enter(mock.patch("disque._outbox._sender.time", monotonic=lambda: time.monotonic() + sum(lags)))

        @event.listens_for(self.engine, "before_cursor_execute")
        def lag(connection, cursor, statement, parameters, *_):
            if " AS now" in statement:
                *_, limit, _offset = parameters
                lags.append(seconds * limit)

        return lags
