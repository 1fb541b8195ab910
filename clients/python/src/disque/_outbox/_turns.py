"""Serializes the concurrent calls of `aenqueue` in one session, which takes only one statement at a time."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, field
from typing import Any
from weakref import WeakKeyDictionary

from ..errors import DisqueError
from ._sessions import blocking_counterpart

#: Seconds for which a call that has failed waits for the others.
CONCURRENT_CALLS_SECONDS = 30.0


@dataclass
class _Turns:
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    failed_inserts: int = 0


_turns_by_session: WeakKeyDictionary[Any, _Turns] = WeakKeyDictionary()


async def insert_in_turn[T](
    session: Any, new_row: AbstractContextManager[T], insert: Callable[[Any, T], Awaitable[None]]
) -> None:
    """Make the row at once, and insert it after those of earlier calls. `session` may also be a connection."""
    if not (blocking := blocking_counterpart(session)):
        with new_row as row:
            return await insert(session, row)
    turns = _turns_by_session.get(blocking) or _turns_by_session.setdefault(blocking, _Turns())
    transaction, failed_inserts = _active_transaction(blocking), turns.failed_inserts
    try:
        with new_row as row:
            async with turns.lock:
                # An INSERT may have failed because a rollback is in progress.
                if turns.failed_inserts > failed_inserts or (transaction and not transaction.is_active):
                    raise DisqueError("the task is not enqueued: its transaction ended while it waited for other calls")
                try:
                    await insert(session, row)
                except Exception:
                    turns.failed_inserts += 1
                    raise
    except Exception:
        # `gather` raises the first error at once, and the application's rollback would overtake the other calls.
        await asyncio.sleep(0)
        with suppress(TimeoutError):
            await asyncio.wait_for(_pass_through(turns.lock), CONCURRENT_CALLS_SECONDS)
        raise


async def _pass_through(lock: asyncio.Lock) -> None:
    async with lock:
        pass


def _active_transaction(session: Any) -> Any:
    transaction = session.get_nested_transaction() or session.get_transaction()
    return transaction if transaction and transaction.is_active else None
