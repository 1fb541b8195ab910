"""Decides in which schema a statement of an application's session finds the table.

The decision needs the statement's connection, so it is made while SQLAlchemy executes the statement. A session thus
gets nothing but its `execute`, and does not connect if a test has replaced that.
"""

from collections import ChainMap
from collections.abc import Mapping
from typing import Any

import sqlalchemy as sql

from .._tasks import _capture
from .._work import log


class SchemaChooser:
    def __init__(self, declared: sql.Table, engine: sql.Engine, *, is_schema_named: bool) -> None:
        self._declared = declared
        self._sender_schema = self._translate(engine.get_execution_options())
        #: The execution options with which the sender finds its table.
        self.sender_options = self._options_for(self._sender_schema)
        #: Whether all rows go to that table outside a capture, because its schema is named or it has taken a row.
        self._is_settled = is_schema_named
        self._has_warned = False

    def choose(self, connection: sql.Connection, options: Mapping[str, Any]) -> dict[str, Any]:
        """Return the sender's options, unless `options` translate the schema and the connection lacks its table.

        The database of a test may lack it, and so may one whose workers have an outbox for each tenant's schema.
        """
        schema = self._translate(options)
        if schema == self._sender_schema or (self._is_settled and not _capture.active):
            return self.sender_options
        if connection.dialect.has_table(connection, self._declared.name, self._sender_schema):
            return self.sender_options
        if not (_capture.active or self._has_warned):
            self._has_warned = True
            text = "disque_outbox: the table is missing, so rows go to the schema %s. Only an outbox there sends them"
            log.warning(text, schema or "that is the default")
        return self._options_for(schema)

    def note_insert(self, chosen: dict[str, Any]) -> None:
        if chosen is self.sender_options and not _capture.active:
            self._is_settled = True

    def _translate(self, options: Mapping[str, Any]) -> str | None:
        translations: Mapping[str | None, str | None] = options.get("schema_translate_map") or {}
        return translations.get(self._declared.schema, self._declared.schema)

    def _options_for(self, schema: str | None) -> dict[str, Any]:
        """A map from None to None would name the default schema, and so ignore the connection's `search_path`."""
        return {"schema_translate_map": None if schema == self._declared.schema else {self._declared.schema: schema}}


class _ChoosesSchema:
    """A statement with a `SchemaChooser` in its execution option `disque_schema_chooser`.

    It overrides the method that `Connection.execute` calls, because no event can change the execution options there.
    """

    def _execute_on_connection(
        self: Any, connection: sql.Connection, distilled_params: Any, execution_options: Any
    ) -> Any:
        execute, own = super()._execute_on_connection, self.get_execution_options()  # type: ignore[misc]
        chooser = own["disque_schema_chooser"]
        chosen = chooser.choose(connection, ChainMap(execution_options, connection.get_execution_options(), own))
        result = execute(connection, distilled_params, {**execution_options, **chosen})
        if self.is_insert:
            chooser.note_insert(chosen)
        return result


class Insert(_ChoosesSchema, sql.Insert):
    inherit_cache = True


class Select(_ChoosesSchema, sql.Select):  # type: ignore[type-arg]
    inherit_cache = True


class Delete(_ChoosesSchema, sql.Delete):
    inherit_cache = True
