"""Decides through which bind an application's session writes its rows."""

import inspect
from collections.abc import Mapping
from typing import Any

import sqlalchemy as sql
from sqlalchemy.exc import UnboundExecutionError
from sqlalchemy.orm import Session
from sqlalchemy.util import ScopedRegistry

Bind = sql.Engine | sql.Connection


def blocking_counterpart(session: Any) -> Any:
    """Return the `Session` or `Connection` that does the work of a session or connection of any kind.

    Return None if a test has replaced its `execute`, or passes a subclass that SQLAlchemy has not initialized.
    """
    if not inspect.ismethod(session.execute):
        return None
    if isinstance(registry := getattr(session, "registry", None), ScopedRegistry):
        return blocking_counterpart(registry())
    blocking = getattr(session, "sync_session", None) or getattr(session, "sync_connection", session)
    return blocking if hasattr(blocking, "identity_map") or hasattr(blocking, "dialect") else None


class SessionRouter:
    def __init__(self, declared: sql.Table, engine: sql.Engine, insert: sql.Insert) -> None:
        self._declared, self._database, self._insert = declared, _database_of(engine), insert

    def insert(self, session: Any, row: Mapping[str, str]) -> Any:
        """With asyncio, the result must be awaited."""
        return session.execute(self._insert, row, **self.arguments_for(session))

    def arguments_for(self, session: Any) -> dict[str, Any]:
        """Return the keyword arguments of the session's `execute`. This does not connect."""
        blocking = blocking_counterpart(session)
        bind = self._choose_bind(blocking) if isinstance(blocking, Session) else None
        return {"bind_arguments": {"bind": bind}} if bind else {}

    def _choose_bind(self, session: Session) -> Bind | None:
        """Return one of the session's `binds`, if the session has no bind for the table, or one to another database."""
        if not (binds := _binds_of(session)) or self._declared in binds:
            return None
        of_models = {bind for key, bind in binds.items() if getattr(key, "metadata", None) is self._declared.metadata}
        in_database = {bind for bind in binds.values() if _database_of(bind) == self._database}
        candidates = of_models & in_database
        try:
            # The name decides, because the application may reach the database at another address, such as a pooler's.
            if session.get_bind(clause=self._insert).engine.url.database == self._database[-1]:
                return None
        except UnboundExecutionError:
            candidates = candidates or in_database or of_models or set(binds.values())
            if len(candidates) > 1:
                advice = "name one, as in binds={outbox_table(metadata): engine}"
                raise UnboundExecutionError(f"several binds of the session fit disque_outbox; {advice}") from None
        return candidates.pop() if len(candidates) == 1 else None


def _binds_of(session: Session) -> Mapping[Any, Bind]:
    """The attribute is public since SQLAlchemy 2.1."""
    return getattr(session, "binds", None) or getattr(session, "_Session__binds", {})


def _database_of(bind: Bind) -> tuple[object, ...]:
    url = bind.engine.url
    return url.host or url.query.get("host"), url.port, url.database
