"""Serializes the concurrent calls of `aenqueue` in one session, which takes only one statement at a time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, field
from typing import Any, TypeVar
from weakref import WeakKeyDictionary

from ..errors import DisqueError

T = TypeVar("T")

#: Seconds for which a call that has failed waits for the others.
CONCURRENT_CALLS_SECONDS = 30.0


@dataclass
class _Turns:
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    failed_inserts: int = 0


_turns_by_session: WeakKeyDictionary[Any, _Turns] = WeakKeyDictionary()


async def insert_in_turn(session: Any, new_row: AbstractContextManager[T], insert: Callable[[Any, T], None]) -> None:
    """Make the row at once, and insert it after those of earlier calls. `session` may also be a connection."""
    turns = _turns_by_session.get(session) or _turns_by_session.setdefault(session, _Turns())
    transaction, failed_inserts = _active_transaction(session), turns.failed_inserts
    try:
        with new_row as row:
            async with turns.lock:
                # An INSERT may have failed because a rollback is in progress.
                if turns.failed_inserts > failed_inserts or (transaction and not transaction.is_active):
                    raise DisqueError("the task is not enqueued: its transaction ended while it waited for other calls")
                try:
                    await session.run_sync(insert, row)
                except Exception:
                    turns.failed_inserts += 1
                    raise
    except Exception:
        # `gather` raises the first error at once, and the application's rollback would overtake the other calls.
        await asyncio.sleep(0)
        with suppress(asyncio.TimeoutError):
            await asyncio.wait_for(_pass_through(turns.lock), CONCURRENT_CALLS_SECONDS)
        raise


async def _pass_through(lock: asyncio.Lock) -> None:
    async with lock:
        pass


def _active_transaction(session: Any) -> Any:
    proxied = getattr(session, "sync_session", None) or getattr(session, "sync_connection", None)
    transaction = proxied and (proxied.get_nested_transaction() or proxied.get_transaction())
    return transaction if transaction and transaction.is_active else None
