"""The table `disque_outbox` and its SQL statements. All times come from the database's clock."""

from collections.abc import Collection
from datetime import datetime
from typing import Any

import sqlalchemy as sql
from sqlalchemy.dialects import postgresql, sqlite
from sqlalchemy.ext.compiler import compiles
from sqlalchemy.sql.compiler import SQLCompiler
from sqlalchemy.sql.functions import FunctionElement

from ._schemas import Delete, Insert, SchemaChooser, Select

#: The row that a sender holds as its lock. Its `job` names the owner, and its `due` is when the lock expires.
LOCK_ID = -1
LOCK_SECONDS = 10
#: How long a row waits after a refusal that concerns only that row.
POSTPONE_SECONDS = 60
#: Makes PostgreSQL end the transaction of a frozen sender, whose row locks would keep all others from taking over.
LIMIT_IDLE_TIME = sql.text(f"SET LOCAL idle_in_transaction_session_timeout = '{LOCK_SECONDS}s'")


class _Clock(FunctionElement[datetime]):
    """The current time plus some seconds. It is compiled late, because a test's session may have another dialect."""

    type = sql.DateTime(timezone=True)
    inherit_cache = True


@compiles(_Clock)
def _compile_clock(clock: _Clock, compiler: SQLCompiler, **options: Any) -> str:
    seconds = compiler.process(clock.clauses, **options)
    if compiler.dialect.name == "sqlite":
        return f"strftime('%Y-%m-%d %H:%M:%f000', 'now', '{seconds} seconds')"
    # `now()` would be the start of the transaction.
    return "statement_timestamp()" if seconds == "0" else f"(statement_timestamp() + interval '{seconds} seconds')"


def _now(plus: int = 0) -> _Clock:
    return _Clock(sql.literal_column(str(plus)))


def age_of(created: datetime, now: datetime) -> float:
    """Return the seconds between two times. Subtracting local times would ignore a change of daylight saving time."""
    return now.timestamp() - created.timestamp() if now.tzinfo else (now - created).total_seconds()


def outbox_table(metadata: sql.MetaData, *, schema: str | None = None) -> sql.Table:
    """Add the table `disque_outbox` to `metadata`, unless it is there. Call this beside your models, for migrations.

    `schema` is the table's schema in the database; by default that of `metadata`.
    """
    if not isinstance(metadata, sql.MetaData):
        raise TypeError(f"the outbox needs a MetaData, such as Base.metadata, not {type(metadata).__name__}")
    if schema is not None and not (isinstance(schema, str) and schema and "\0" not in schema):
        raise ValueError(f"schema must be the name of a schema in the database, not {schema!r}")
    return sql.Table(
        "disque_outbox",
        metadata,
        sql.Column("id", sql.BigInteger().with_variant(sql.Integer(), "sqlite"), primary_key=True),
        sql.Column("queue", sql.Text, nullable=False),
        sql.Column("job", sql.Text, nullable=False),
        sql.Column("created", sql.DateTime(timezone=True), nullable=False),
        sql.Column("due", sql.DateTime(timezone=True)),
        sql.Column("error", sql.Text),
        schema=schema,
        # Otherwise SQLite reuses IDs, and a slow sender deletes a new row instead of the one that it has sent.
        sqlite_autoincrement=True,
        keep_existing=True,
    )


class OutboxTable:
    def __init__(self, table: sql.Table, dialect: str, chooser: SchemaChooser) -> None:
        """`chooser` decides the schema for the statements that a session may execute: `insert`, `read` and `delete`."""
        self._table, self._chooser = table, chooser
        self._upsert = sqlite.insert(self._table) if dialect == "sqlite" else postgresql.insert(self._table)
        #: Takes the parameters `queue` and `job`.
        self.insert = Insert(table).execution_options(disque_schema_chooser=chooser).values(created=_now()).inline()

    def probe(self, skipped: Collection[str]) -> sql.Executable:
        """Select one due row, unless a sender has the lock."""
        row = self._table.c
        is_locked = sql.exists().where(row.id == LOCK_ID, row.due > _now()).correlate(None)
        return sql.select(row.id).where(self._is_due(skipped), ~is_locked).order_by(row.id).limit(1)

    def lock(self, owner: str) -> sql.Executable:
        """Take the lock, and return a row if that has succeeded."""
        row, lock = self._table.c, {"job": owner, "created": _now(), "due": _now(LOCK_SECONDS)}
        insert = self._upsert.values(id=LOCK_ID, queue="", **lock)
        return insert.on_conflict_do_update(index_elements=["id"], set_=lock, where=row.due <= _now()).returning(row.id)

    def read(self, skipped: Collection[str], limit: int) -> sql.Executable:
        """Select from the lowest ID each time, because transactions do not commit in the order of their IDs."""
        row = self._table.c
        columns = Select(row.id, row.queue, row.job, row.created, _now().label("now"))
        select = columns.where(self._is_due(skipped)).order_by(row.id).limit(limit)
        return select.execution_options(disque_schema_chooser=self._chooser)

    def oldest(self) -> sql.Executable:
        """Select the arguments of `age_of` for the first row, whether or not it is due."""
        row = self._table.c
        return sql.select(row.created, _now()).where(row.id > 0).order_by(row.id).limit(1)

    def record_error(self, ids: Collection[int], error: str, *, postpone: bool) -> sql.Executable:
        row = self._table.c
        update = self._table.update().where(row.id.in_(ids)).values(error=error)
        return (
            update.values(due=_now(POSTPONE_SECONDS)) if postpone else update.where(row.error.is_distinct_from(error))
        )

    def delete(self, ids: Collection[int], owner: str = "") -> sql.Executable:
        """Delete rows, and release the lock if `owner` still has it."""
        row = self._table.c
        delete = Delete(self._table).where(row.id.in_(ids) | ((row.id == LOCK_ID) & (row.job == owner)))
        return delete.execution_options(disque_schema_chooser=self._chooser)

    def _is_due(self, skipped: Collection[str]) -> sql.ColumnElement[bool]:
        row = self._table.c
        is_due = (row.id > 0) & (row.due.is_(None) | (row.due <= _now()))
        return is_due & row.queue.not_in(list(skipped)) if skipped else is_due
