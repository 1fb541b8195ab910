"""SQLAlchemy's sessions on PostgreSQL: translated schemas, binds, concurrent calls and isolation levels."""

import asyncio
import contextlib
from functools import partial

import pytest
import sqlalchemy as sql
from disque import Disque, DisqueError
from disque.asyncio import Worker
from disque.sqlalchemy import Outbox
from disque.testing import capture
from processes import start_cluster
from sqlalchemy.ext.asyncio import AsyncSession, async_scoped_session, async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

TENANT = {"schema_translate_map": {None: "acme"}}
async_drivers = pytest.mark.parametrize("driver", ["asyncpg", "psycopg"])


class Application:
    def __init__(self, url, node, cleanup):
        class Base(DeclarativeBase):
            pass

        class Order(Base):
            __tablename__ = "orders"
            id: Mapped[int] = mapped_column(primary_key=True)

        self.Base, self.Order, self.url, self._cleanup = Base, Order, url, cleanup
        self.engine, self.worker = self.new_engine(), Worker(node.address)
        self.disque = cleanup.enter_context(Disque(node.address))
        self.ship = self.worker.task(queue="ship")(lambda order: None)
        with self.engine.begin() as connection:
            connection.execute(sql.text("CREATE SCHEMA acme; CREATE SCHEMA jobs"))

    def new_engine(self, url=None):
        engine = sql.create_engine((url or self.url).replace(":", "+psycopg:", 1))
        self._cleanup.callback(engine.dispose)
        return engine

    def new_outbox(self, engine=None, schemas=(None, "acme"), **options):
        """Its table is created in each of `schemas`."""
        outbox = Outbox(self.worker, engine or self.engine, self.Base.metadata, **options)
        for schema in schemas:
            self.Base.metadata.create_all(self.engine.execution_options(schema_translate_map={None: schema}))
        return outbox

    def sent(self, outbox):
        outbox.flush()
        return [job.json()["order"] for job in self.disque.fetch("ship", count=100, timeout=0)]

    def run(self, driver, main):
        """Call `main` with an `AsyncEngine`."""

        async def with_engine():
            engine = create_async_engine(self.url.replace(":", f"+{driver}:", 1))
            try:
                await main(engine)
            finally:
                await engine.dispose()

        asyncio.run(with_engine())


@pytest.fixture
def app(database_server, cleanup):
    return Application(database_server.new_database(), start_cluster(cleanup, 1)[0], cleanup)


def test_the_row_of_a_tenant_is_sent(app):
    outbox = app.new_outbox()
    by_engine, by_connection, by_listener = (
        Session(app.engine.execution_options(**TENANT)),
        Session(app.engine),
        Session(app.engine),
    )
    by_connection.connection(execution_options=TENANT)
    sql.event.listen(by_listener, "do_orm_execute", lambda state: state.update_execution_options(**TENANT))
    sessions = [by_listener, by_engine, by_connection, app.engine.connect().execution_options(**TENANT)]
    for number, session in enumerate(sessions):
        with session:
            outbox.enqueue(session, app.ship.using(group=str(number)), number)
            session.commit()
    assert sorted(app.sent(outbox)) == [0, 1, 2, 3]


@async_drivers
def test_the_row_of_a_tenant_is_sent_with_asyncio(app, driver):
    outbox = app.new_outbox()

    async def main(engine):
        factory = async_sessionmaker(engine.execution_options(**TENANT))
        session = async_scoped_session(factory, asyncio.current_task)
        await outbox.aenqueue(session, app.ship, 1)
        await session.commit()

    app.run(driver, main)
    assert app.sent(outbox) == [1]


def test_the_map_of_the_outboxs_engine_applies(app):
    outbox = app.new_outbox(app.engine.execution_options(**TENANT), schemas=["acme"])
    with app.engine.begin() as connection:
        outbox.enqueue(connection, app.ship, 1)
    assert app.sent(outbox) == [1]


def test_a_map_that_a_listener_gives_each_connection_moves_no_row(app):
    outbox = app.new_outbox(engine := app.new_engine())
    sql.event.listen(engine, "engine_connect", lambda connection: connection.execution_options(**TENANT))
    with engine.begin() as connection:
        outbox.enqueue(connection, app.ship, 1)
        assert connection.scalar(sql.text("SELECT count(*) FROM public.disque_outbox")) == 1
    assert app.sent(outbox) == [1]


def test_a_named_schema_holds_whatever_the_session_says(app):
    outbox = app.new_outbox(schema="jobs")
    with Session(app.engine.execution_options(schema_translate_map={None: "acme", "jobs": "acme"})) as session:
        session.execute(sql.text("SET LOCAL search_path = acme"))
        outbox.enqueue(session, app.ship, 1)
        assert session.scalar(sql.text("SELECT count(*) FROM jobs.disque_outbox")) == 1
        session.commit()
    assert app.sent(outbox) == [1]


def test_without_a_shared_table_the_row_stays_with_the_tenant_and_a_warning(app, caplog):
    tenant = app.engine.execution_options(**TENANT)
    outbox = app.new_outbox(schemas=["acme"])
    with Session(tenant) as session:
        with capture() as tasks:
            outbox.enqueue(session, app.ship, 1)
            outbox.flush(session)
        assert (tasks.calls(app.ship), caplog.messages) == ([{"order": 1}], [])
        outbox.enqueue(session, app.ship, 2)
        session.commit()
    assert "rows go to the schema acme" in caplog.text
    assert app.sent(app.new_outbox(tenant, schemas=[])) == [2]


def test_a_session_with_binds_enqueues_in_the_transaction_of_its_models(app, database_server):
    outbox, other = app.new_outbox(), app.new_engine(database_server.new_database())
    engine, foreign = app.new_engine(), type("Foreign", (DeclarativeBase,), {})
    cases = [{"binds": {key: engine}} for key in (app.Base, app.Order, app.Order.__table__, foreign)]
    cases += [{"binds": {foreign: each, app.Base: engine}} for each in (other, app.engine)]
    cases += [{"bind": other, "binds": {app.Base: engine}}, {"bind": engine, "binds": {foreign: other}}]
    for number, arguments in enumerate(cases):
        with Session(**arguments) as session:
            outbox.enqueue(session, app.ship, number)
            count = sql.text("SELECT count(*) FROM disque_outbox")
            assert session.scalar(count, bind_arguments={"bind": engine}) == 1
            with capture() as tasks:
                outbox.flush(session)
            assert tasks.calls(app.ship) == [{"order": number}]


def test_a_default_bind_to_another_address_of_the_database_keeps_the_row(app):
    outbox, pooled = app.new_outbox(), app.new_engine(app.url.replace("@/", "@:5432/"))
    with Session(pooled, binds={app.Order: app.engine}) as session:
        outbox.enqueue(session, app.ship, 1)
        assert session.scalar(sql.text("SELECT count(*) FROM disque_outbox")) == 1


def test_a_session_with_several_fitting_binds_must_choose(app):
    outbox, table = app.new_outbox(), app.Base.metadata.tables["disque_outbox"]
    binds = {app.Base: app.engine, app.Order: app.new_engine()}
    with Session(binds=binds) as session, pytest.raises(sql.exc.UnboundExecutionError, match="several binds"):
        outbox.enqueue(session, app.ship, 1)
    with Session(binds=binds | {table: app.engine}) as session, session.begin():
        outbox.enqueue(session, app.ship, 2)
    assert app.sent(outbox) == [2]


@async_drivers
def test_an_async_session_with_binds_enqueues(app, driver):
    outbox = app.new_outbox()

    async def main(engine):
        async with AsyncSession(binds={app.Base: engine}) as session:
            await outbox.aenqueue(session, app.ship, 1)
            with capture() as tasks:
                await outbox.aflush(session)
            assert tasks.calls(app.ship) == [{"order": 1}]

    app.run(driver, main)


@async_drivers
@pytest.mark.parametrize("kind", ["session", "connection"])
def test_concurrent_calls_keep_their_order_and_end_before_the_rollback(app, driver, kind):
    outbox = app.new_outbox()

    async def main(engine):
        begin = async_sessionmaker(engine).begin if kind == "session" else engine.begin
        with pytest.raises(TypeError, match="must be JSON"):
            async with begin() as session:
                calls = [asyncio.create_task(outbox.aenqueue(session, app.ship, each)) for each in (5, object(), 6, 7)]
                await asyncio.gather(*calls)
        assert [call.exception() is None for call in calls] == [True, False, True, True]
        async with begin() as session:
            await asyncio.gather(*(outbox.aenqueue(session, app.ship, number) for number in (1, 2, 3, 4)))

    app.run(driver, main)
    with capture() as tasks:
        outbox.flush()
    assert [each["order"] for each in tasks.calls(app.ship)] == [1, 2, 3, 4]


@async_drivers
def test_a_call_that_still_waits_at_a_rollback_inserts_nothing(app, driver):
    outbox = app.new_outbox()

    async def main(engine):
        async with engine.connect() as connection:
            await connection.execute(sql.text("SELECT 1"))
            calls = [asyncio.create_task(outbox.aenqueue(connection, app.ship, number)) for number in range(4)]
            await asyncio.sleep(0)
            with contextlib.suppress(sql.exc.InterfaceError):  # asyncpg refuses it during another statement.
                await connection.rollback()
            assert isinstance((await asyncio.gather(*calls, return_exceptions=True))[-1], DisqueError)

    app.run(driver, main)
    assert app.sent(outbox) == []


def test_sent_rows_are_deleted_although_the_transaction_for_that_was_ended(app):
    outbox, ended = app.new_outbox(), []
    with app.engine.begin() as connection:
        outbox.enqueue(connection, app.ship, 1)

    @sql.event.listens_for(app.engine, "before_cursor_execute")
    def end_first_delete(connection, cursor, statement, *_):
        if statement.startswith("DELETE") and not ended:
            with app.engine.connect() as other:
                ended.append(other.scalar(sql.func.pg_terminate_backend(cursor.connection.info.backend_pid, 10_000)))

    assert app.sent(outbox) == [1] and ended == [True]
    with app.engine.connect() as connection:
        assert connection.scalar(sql.text("SELECT count(*) FROM disque_outbox")) == 0


def test_a_missing_table_costs_no_connections(app):
    engine, connections = app.new_engine(), []
    sql.event.listen(engine, "connect", lambda connection, _: connections.append(connection))
    outbox = app.new_outbox(engine, schemas=[])
    for _ in range(3):
        with pytest.raises(sql.exc.ProgrammingError):
            outbox.flush()
    assert len(connections) == 1


STRICT = {"isolation_level": "SERIALIZABLE"}


def listening(engine, event, listener):
    sql.event.listen(getattr(engine, "sync_engine", engine), event, listener)
    return engine


def updated(engine):
    engine.update_execution_options(**STRICT)
    return engine


def by_database(create, app):
    with app.engine.begin() as connection:
        name = app.engine.url.database
        connection.execute(sql.text(f"ALTER DATABASE {name} SET default_transaction_isolation = serializable"))
    return create()


def by_session(engine):
    def set_level(dbapi_connection, _):
        dbapi_connection.cursor().execute("SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE")
        dbapi_connection.commit()

    return listening(engine, "connect", set_level)


def in_autocommit(engine):
    return listening(engine, "connect", lambda dbapi_connection, _: setattr(dbapi_connection, "autocommit", True))


def at_each_begin(engine, *statements):
    return listening(engine, "begin", lambda connection: [connection.exec_driver_sql(each) for each in statements])


def at_each_checkout(engine, statement):
    return listening(engine, "checkout", lambda dbapi_connection, *_: dbapi_connection.cursor().execute(statement))


SET_LEVEL = "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"
WAYS_TO_SET_THE_LEVEL = {
    "argument": lambda create, _: create(**STRICT),
    "options argument": lambda create, _: create(execution_options=STRICT),
    "options method": lambda create, _: create().execution_options(**STRICT),
    "over autocommit": lambda create, _: create(isolation_level="AUTOCOMMIT").execution_options(**STRICT),
    "updated options": lambda create, _: updated(create()),
    "listener": lambda create, _: listening(create(), "engine_connect", lambda each: each.execution_options(**STRICT)),
    "database": by_database,
    "session": lambda create, _: by_session(create()),
    "session of an autocommit engine": lambda create, _: by_session(create(isolation_level="AUTOCOMMIT")),
    "session with the driver's autocommit": lambda create, _: in_autocommit(by_session(create())),
    "transaction": lambda create, _: at_each_begin(create(), SET_LEVEL),
    "before a query at each begin": lambda create, _: at_each_begin(create(**STRICT), "SELECT 1"),
    "before a query at each checkout": lambda create, _: at_each_checkout(create(**STRICT), "SELECT 1"),
}
all_drivers = pytest.mark.parametrize("driver", ["psycopg2", "psycopg", "psycopg_async", "asyncpg"])


def settings_around_sending(app, driver, configure, setting="transaction_isolation"):
    """Send two rows. Return the setting's values in the sender's statements, and its value for the application."""
    is_async, show = "async" in driver, sql.text(f"SHOW {setting}")
    create = partial(create_async_engine if is_async else sql.create_engine, app.url.replace(":", f"+{driver}:", 1))
    outbox = app.new_outbox(engine := configure(create, app))
    values = set()

    def note_value(connection, statement, *_):
        if "disque_outbox" in str(statement):
            values.add(connection.scalar(show))

    def state_of(connection):
        return connection.scalar(show), connection.connection.dbapi_connection.autocommit

    async def applications_state():
        if not is_async:
            with engine.connect() as connection:
                return state_of(connection)
        async with engine.connect() as connection:
            return await connection.run_sync(state_of)

    async def main():
        try:
            before = await applications_state()
            for order in (1, 2):
                with app.engine.begin() as connection:
                    outbox.enqueue(connection, app.ship, order)
                await outbox.aflush()
                assert await applications_state() == before
            return before[0]
        finally:
            await engine.dispose() if is_async else engine.dispose()

    listening(engine, "after_execute", note_value)
    applications_value = asyncio.run(main())
    assert app.disque.length("ship") == 2
    return values, applications_value


@pytest.mark.parametrize("way", WAYS_TO_SET_THE_LEVEL)
@all_drivers
def test_the_sender_reads_committed_rows_and_the_application_keeps_its_level(app, driver, way):
    assert settings_around_sending(app, driver, WAYS_TO_SET_THE_LEVEL[way]) == ({"read committed"}, "serializable")


@all_drivers
def test_the_sender_works_with_a_listener_that_sets_the_level_and_runs_a_query(app, driver):
    errors = []

    def configure(create, _):
        engine = at_each_begin(create(), SET_LEVEL, "SELECT set_config('application_name', 'shop', true)")
        return listening(engine, "handle_error", errors.append)

    assert settings_around_sending(app, driver, configure, "application_name") == ({"shop"}, "shop")
    assert len(errors) <= 1
