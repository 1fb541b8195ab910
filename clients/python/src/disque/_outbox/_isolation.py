"""Runs the sender's transactions at READ COMMITTED, since stricter reads would abort the application's transactions.

Each transaction sets its own level. SQLAlchemy's option `isolation_level` would outlast it: the pool later restores
the level that SQLAlchemy knows, and not one that the application has set by SQL.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from sqlalchemy import Connection, RootTransaction, event
from sqlalchemy.exc import DBAPIError

#: The SQLSTATE with which PostgreSQL refuses to change the level after a transaction's first query.
ACTIVE_SQL_TRANSACTION = "25001"


class Isolation:
    """Sets the level after the application's `begin` listeners, so that it overrides theirs.

    If they run a query, that is too late, and it is set before them from then on. A listener that also sets a level
    then has its way.
    """

    def __init__(self) -> None:
        self._precedes_listeners = False

    @contextmanager
    def transaction(self, connection: Connection) -> Iterator[None]:
        if connection.dialect.name == "postgresql":
            with _without_autocommit(connection), self._begin(connection):
                yield
        else:
            with connection.begin():
                yield

    def _begin(self, connection: Connection) -> RootTransaction:
        if not self._precedes_listeners:
            transaction = connection.begin()
            try:
                _set_level(connection)
                return transaction
            except DBAPIError as error:
                transaction.rollback()
                if _sqlstate(error) != ACTIVE_SQL_TRANSACTION:
                    raise
                self._precedes_listeners = True
        # A listener of the pool may have left a transaction open.
        connection.connection.commit()
        # The listeners of a connection run before those of its engine. Adding one again has no effect.
        event.listen(connection, "begin", _set_level)
        return connection.begin()


def _set_level(connection: Connection) -> None:
    connection.exec_driver_sql("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")


def _sqlstate(error: DBAPIError) -> str | None:
    """pg8000 has the fields of the server's message as its argument, and the other drivers have an attribute."""
    if error.orig and error.orig.args and isinstance(fields := error.orig.args[0], dict):
        return fields.get("C")
    return getattr(error.orig, "sqlstate", None) or getattr(error.orig, "pgcode", None)


@contextmanager
def _without_autocommit(connection: Connection) -> Iterator[None]:
    """Make the driver begin a transaction.

    Without one, asyncpg's preparation and execution of a statement would reach different connections of a pooler.
    """
    driver = connection.connection.dbapi_connection
    if driver is None or not getattr(driver, "autocommit", False):
        yield
        return
    driver.autocommit = False
    if driver.autocommit:  # The adapter of asyncpg has returned to the engine's level, which is AUTOCOMMIT.
        connection.dialect.set_isolation_level(driver, "READ COMMITTED")
    try:
        yield
    finally:
        if not connection.invalidated:
            driver.rollback()
            driver.autocommit = True
