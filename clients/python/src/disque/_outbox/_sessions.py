"""Decides through which bind, and into which schema, an application's session writes its rows."""

from __future__ import annotations

import inspect
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import sqlalchemy as sql
from sqlalchemy.exc import UnboundExecutionError
from sqlalchemy.orm import Session

from .._tasks import _capture
from .._work import log
from ._table import OutboxTable

Bind = sql.Engine | sql.Connection
#: A table, and the keyword arguments of the session's `execute`.
Route = tuple[OutboxTable, dict[str, Any]]


def is_test_double(session: Any) -> bool:
    """Whether a test has replaced its `execute`, or passes a subclass that SQLAlchemy has not initialized.

    There is then no database to ask, so nothing but `execute` may be called.
    """
    state = ("identity_map", "dialect", "sync_session", "sync_connection", "registry")
    return not (inspect.ismethod(session.execute) and any(hasattr(session, name) for name in state))


class SessionRouter:
    def __init__(self, declared: sql.Table, engine: sql.Engine, *, is_schema_named: bool) -> None:
        self._declared, self._database = declared, _database_of(engine)
        translations = engine.get_execution_options().get("schema_translate_map") or {}
        self._schema = translations.get(declared.schema, declared.schema)
        # A `schema_translate_map` applies to a `Table`, but not to this kind of table.
        columns = (sql.column(each.name, each.type) for each in declared.columns)
        #: The table that the sender reads.
        self.table = OutboxTable(sql.table(declared.name, *columns, schema=self._schema), engine.dialect.name)
        self._translated = OutboxTable(declared, engine.dialect.name)
        #: Whether all rows go to that table outside a capture, because its schema is named or it has taken a row.
        self._is_settled = is_schema_named
        self._has_warned = False

    def insert(self, session: Any, row: Mapping[str, str]) -> None:
        table, arguments = self.route(session)
        session.execute(table.insert, row, **arguments)
        self._note_insert(session, table)

    async def ainsert(self, session: Any, row: Mapping[str, str]) -> None:
        table, arguments = await self.aroute(session)
        await session.execute(table.insert, row, **arguments)
        self._note_insert(session, table)

    def route(self, session: Any) -> Route:
        if is_test_double(session):
            # The replaced `execute` may call the real one, which must then find its bind.
            needs_table = _chooses_bind_by_table(getattr(session, "sync_session", session))
            return self._translated if needs_table else self.table, {}
        is_settled = self._is_settled and not _capture.active
        if not isinstance(session, Session):
            return self.table if is_settled else self._table_for(session), {}
        arguments: dict[str, Any] = {}
        if _chooses_bind_by_table(session):
            arguments["clause"] = self._translated.insert
        if bind := self._choose_bind(session):
            arguments["bind"] = bind
        table = self.table
        # A sharded session, or a listener, chooses its bind only during `execute`.
        if not is_settled and session.connection_callable is None:
            with suppress(UnboundExecutionError):
                table = self._table_for(session.connection(dict(arguments)))
        return table, {"bind_arguments": arguments} if arguments else {}

    async def aroute(self, session: Any) -> Route:
        route: Route = self.route(session) if is_test_double(session) else await session.run_sync(self.route)
        return route

    def _note_insert(self, session: Any, table: OutboxTable) -> None:
        if not (self._is_settled or _capture.active or is_test_double(session)):
            self._is_settled = table is self.table

    def _table_for(self, connection: sql.Connection) -> OutboxTable:
        """Return the sender's table, unless the connection translates its schema and has no such table.

        The database of a test may lack it, and so may one whose workers have an outbox for each tenant's schema.
        """
        schema = connection.schema_for_object(self._declared)
        if schema == self._schema or connection.dialect.has_table(connection, self._declared.name, self._schema):
            return self.table
        if not (_capture.active or self._has_warned):
            self._has_warned = True
            text = "disque_outbox: the table is missing, so rows go to the schema %s. Only an outbox there sends them"
            log.warning(text, schema or "that is the default")
        return self._translated

    def _choose_bind(self, session: Session) -> Bind | None:
        """Return one of the session's `binds`, if the session has no bind for the table, or one to another database."""
        if not (binds := _binds_of(session)) or self._declared in binds:
            return None
        of_models = {bind for key, bind in binds.items() if getattr(key, "metadata", None) is self._declared.metadata}
        in_database = {bind for bind in binds.values() if _database_of(bind) == self._database}
        candidates = of_models & in_database
        try:
            # The name decides, because the application may reach the database at another address, such as a pooler's.
            if session.get_bind(clause=self._translated.insert).engine.url.database == self._database[-1]:
                return None
        except UnboundExecutionError:
            candidates = candidates or in_database or of_models or set(binds.values())
            if len(candidates) > 1:
                advice = "name one, as in binds={outbox_table(metadata): engine}"
                raise UnboundExecutionError(f"several binds of the session fit disque_outbox; {advice}") from None
        return candidates.pop() if len(candidates) == 1 else None


def _chooses_bind_by_table(session: Any) -> bool:
    """An application's own `get_bind` may look for the table of its metadata in the statement, and so do `binds`."""
    get_bind = getattr(session, "get_bind", Session.get_bind)
    return getattr(get_bind, "__func__", get_bind) is not Session.get_bind or bool(_binds_of(session))


def _binds_of(session: Session) -> Mapping[Any, Bind]:
    """The attribute is public since SQLAlchemy 2.1."""
    return getattr(session, "binds", None) or getattr(session, "_Session__binds", {})


def _database_of(bind: Bind) -> tuple[object, ...]:
    url = bind.engine.url
    return url.host or url.query.get("host"), url.port, url.database
