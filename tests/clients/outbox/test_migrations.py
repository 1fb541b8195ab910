"""The guide's declarations of the table, with Alembic and drizzle-kit."""

import os
import subprocess
import sys

import guide
import psycopg
import pytest
import sqlalchemy
from disque import Worker
from disque.sqlalchemy import Outbox
from disque.testing import capture
from installations import INSTALLED, NODE_PACKAGE
from processes import PATIENCE

#: It imports only the models.
ENV_PY = """
import os
import sqlalchemy
from alembic import context
from models import Base

with sqlalchemy.create_engine(os.environ["URL"]).begin() as connection:
    context.configure(connection=connection, target_metadata=Base.metadata, include_schemas=True)
    context.run_migrations()
"""
ROW = "(queue, job, created) VALUES ('q', 'job', now())"
schemas = pytest.mark.parametrize("schema", [None, "jobs"])


def run(folder, *command, **environment):
    result = subprocess.run(
        command,
        cwd=folder,
        env=os.environ | environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=PATIENCE,
        check=False,
    )
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def sql(url, text):
    with psycopg.connect(url) as connection:
        cursor = connection.execute(text)
        return cursor.description and cursor.fetchall()


def layout(url, schema):
    columns = "column_name, data_type, is_nullable, column_default"
    table = f"table_name = 'disque_outbox' AND table_schema = '{schema or 'public'}'"
    return (
        sql(url, f"SELECT {columns} FROM information_schema.columns WHERE {table} ORDER BY ordinal_position"),
        sql(url, "SELECT indexdef FROM pg_indexes WHERE tablename = 'disque_outbox'"),
    )


@pytest.fixture
def databases(database_server, schema):
    """An empty database, and one with a row in the table that the Node.js package creates."""
    empty, existing = database_server.new_database(), database_server.new_database()
    for url in (empty, existing) if schema else ():
        sql(url, f"CREATE SCHEMA {schema}")
    expression = f"schemaIn('{schema}')" if schema else "schema"
    sql(existing, run(NODE_PACKAGE, "node", "--print", f"require('./src/index.js').Outbox.{expression}"))
    sql(existing, f"INSERT INTO {schema or 'public'}.disque_outbox {ROW}")
    return empty, existing


def alembic_in(folder, schema):
    def alembic(url, *words):
        path = os.pathsep.join(filter(None, [str(INSTALLED / "sets/alembic"), os.environ.get("PYTHONPATH")]))
        url = url.replace("postgresql:", "postgresql+psycopg:")
        return run(folder, sys.executable, "-m", "alembic", *words, PYTHONPATH=path, URL=url)

    models = guide.example("python models.py")
    (folder / "models.py").write_text(
        models.replace("metadata)", f"metadata, schema={schema!r})") if schema else models
    )
    alembic("", "init", "migrations")
    (folder / "migrations/env.py").write_text(ENV_PY)
    return alembic


@schemas
def test_alembic_creates_the_table_and_keeps_it(databases, schema, tmp_path):
    (empty, existing), alembic = databases, alembic_in(tmp_path, schema)
    alembic(existing, "check")
    alembic(empty, "revision", "--autogenerate")
    alembic(empty, "upgrade", "head")
    alembic(empty, "check")
    assert layout(empty, schema) == layout(existing, schema)


def test_on_sqlite_alembic_creates_a_table_that_reuses_no_id(tmp_path):
    url, alembic = f"sqlite:///{tmp_path}/shop.db", alembic_in(tmp_path, None)
    alembic(url, "revision", "--autogenerate")
    alembic(url, "upgrade", "head")
    alembic(url, "check")
    engine, worker = sqlalchemy.create_engine(url), Worker()
    outbox, task = Outbox(worker, engine, sqlalchemy.MetaData()), worker.task(abs)
    with capture(), engine.begin() as connection:
        outbox.enqueue(connection, task, 1)
        outbox.flush(connection)
        outbox.enqueue(connection, task, 2)
        assert connection.scalars(sqlalchemy.text("SELECT id FROM disque_outbox")).all() == [2]
    engine.dispose()


@schemas
@pytest.mark.parametrize("commands", [["push"], ["generate", "migrate"]], ids="-".join)
def test_drizzle_kit_creates_the_table_and_keeps_it(databases, schema, commands, tmp_path):
    (empty, existing), text = databases, guide.example("javascript schema.mjs")
    if schema:
        text = text.replace("pgTable(", "jobs.table(").replace("pgTable", "pgSchema")
        text = text.replace("export", f"export const jobs = pgSchema('{schema}');\nexport")
        sql(empty, f"DROP SCHEMA {schema}")
    (tmp_path / "schema.mjs").write_text(text)
    (tmp_path / "node_modules").symlink_to(INSTALLED / "drizzle/node_modules")
    settings = f"dialect: 'postgresql', schema: 'schema.mjs', schemaFilter: '{schema or 'public'}'"
    (tmp_path / "drizzle.config.js").write_text(
        f"export default {{ {settings}, dbCredentials: {{ url: process.env.URL }} }};"
    )
    for command in commands:
        run(tmp_path, "node_modules/.bin/drizzle-kit", command, URL=empty)
    assert layout(empty, schema) == layout(existing, schema)
    assert "No changes detected" in run(tmp_path, "node_modules/.bin/drizzle-kit", "push", URL=existing)
    assert sql(existing, f"SELECT job FROM {schema or 'public'}.disque_outbox") == [("job",)]
