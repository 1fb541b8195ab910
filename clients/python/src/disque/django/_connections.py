"""Observes how the transactions of a database connection end.

`on_commit` is not enough: Django skips a callback if an earlier one raises, calls it after a `savepoint_rollback`, and
reports no rollback. So this module wraps the methods of the connections on which tasks are enqueued.
"""

import enum
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any

from django.db import Error

#: Django's `BaseDatabaseWrapper`.
type Connection = Any
type Listener[T] = Callable[[Connection, Ending, list[T]], None]
#: Makes the context in which Django runs the `on_commit` callbacks of an `atomic` block that has committed.
type AroundHooks[T] = Callable[[Connection, list[T]], AbstractContextManager[None]]

#: libpq's status of a transaction in which a statement has failed. Its COMMIT succeeds, but rolls back.
POSTGRESQL_IN_ERROR = 3


class Ending(enum.Enum):
    COMMITTED = enum.auto()
    ROLLED_BACK = enum.auto()
    #: Only the database knows, as when the connection is lost during the commit.
    UNKNOWN = enum.auto()


def observer_of[T](connection: Connection, listener: Listener[T], around_hooks: AroundHooks[T]) -> Observer[T]:
    if "_disque_observer" not in vars(connection):
        connection._disque_observer = Observer(connection, listener, around_hooks)
    observer: Observer[T] = connection._disque_observer
    return observer


class Observer[T]:
    """Holds items for the current transaction, and passes them to a listener when their part of it has ended.

    If `atomic` has committed them, they go to `around_hooks` instead.
    """

    def __init__(self, connection: Connection, listener: Listener[T], around_hooks: AroundHooks[T]) -> None:
        self._connection = connection
        self._listener = listener
        self._around_hooks = around_hooks
        self._items: list[T] = []
        #: The items between the commit of `atomic` and its `set_autocommit`, which runs the callbacks.
        self._committed: list[T] = []
        #: How many items precede each savepoint. One that is missing here precedes them all.
        self._savepoints: dict[str, int] = {}
        for name in ("commit", "rollback", "savepoint", "savepoint_rollback", "close", "set_autocommit"):
            setattr(connection, name, self._wrap(getattr(self, f"_{name}"), getattr(connection, name)))

    def add(self, item: T) -> None:
        self._items.append(item)
        if self._connection.closed_in_transaction:
            self._end(Ending.ROLLED_BACK)

    def _wrap(self, wrapper: Callable[..., Any], method: Callable[..., Any]) -> Callable[..., Any]:
        def call(*args: Any, **kwargs: Any) -> Any:
            is_needed = self._items or self._committed
            return wrapper(method, *args, **kwargs) if is_needed else method(*args, **kwargs)

        return call

    def _end(self, ending: Ending, start: int = 0) -> None:
        ended, self._items = self._items[start:], self._items[:start]
        self._savepoints = {sid: count for sid, count in self._savepoints.items() if 0 < count <= start}
        self._listener(self._connection, ending, ended)

    def _commit(self, commit: Callable[[], None]) -> None:
        connection = self._connection
        if connection.in_atomic_block:  # Django refuses it.
            return commit()
        status = connection.connection.info.transaction_status if connection.vendor == "postgresql" else None
        try:
            commit()
        except BaseException as error:
            # SQLite keeps the transaction open, and another commit may succeed.
            if not (connection.vendor == "sqlite" and connection.connection.in_transaction):
                is_refused = isinstance(error, Error) and connection.is_usable()
                self._end(Ending.ROLLED_BACK if is_refused else Ending.UNKNOWN)
            raise
        if status == POSTGRESQL_IN_ERROR:
            return self._end(Ending.ROLLED_BACK)
        if not connection.commit_on_exit:  # After a commit by hand, the callbacks may never run.
            return self._end(Ending.COMMITTED)
        self._committed, self._items, self._savepoints = self._items, [], {}
        return None

    def _rollback(self, rollback: Callable[[], None]) -> None:
        try:
            rollback()
        finally:
            if not self._connection.in_atomic_block:  # Otherwise Django has refused it.
                self._end(Ending.ROLLED_BACK)

    def _savepoint(self, savepoint: Callable[[], str]) -> str:
        self._savepoints[sid := savepoint()] = len(self._items)
        return sid

    def _savepoint_rollback(self, roll_back: Callable[[str], None], sid: str) -> None:
        roll_back(sid)
        if (start := self._savepoints.get(sid, 0)) < len(self._items):
            self._end(Ending.ROLLED_BACK, start)

    def _close(self, close: Callable[[], None]) -> None:
        try:
            close()
        finally:
            # A database of SQLite in memory stays open.
            if self._connection.closed_in_transaction or self._connection.connection is None:
                self._end(Ending.ROLLED_BACK)

    def _set_autocommit(self, set_autocommit: Callable[..., None], autocommit: bool, *args: Any, **kwargs: Any) -> None:
        """Some databases commit an open transaction when autocommit is turned on, and Django does not notice that."""
        committed, self._committed = self._committed, []
        with self._around_hooks(self._connection, committed):
            set_autocommit(autocommit, *args, **kwargs)
        if autocommit:
            self._end(Ending.UNKNOWN)
