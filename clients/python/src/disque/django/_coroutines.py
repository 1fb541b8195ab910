"""Makes Django run an async task in the process's shared event loop, instead of a new one."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from asgiref.sync import SyncToAsync, iscoroutinefunction  # type: ignore[import-not-found, unused-ignore]

from .._tasks._shared_loop import visits


@contextmanager
def in_shared_loop(function: Callable[..., object]) -> Iterator[None]:
    """Wraps `Task.call`. The task's ORM calls still come back to this thread, which has the job's connection."""
    if not iscoroutinefunction(function):
        yield
        return
    # `async_to_sync` takes the loop that `sync_to_async` has recorded here for its thread.
    recorded = vars(SyncToAsync.threadlocal)
    before = recorded.copy()
    with visits.visiting() as visit:
        visit.loop.needs_one_thread = True  # Django's active language and time zone are tied to a thread.
        recorded.update(main_event_loop=visit.loop, main_event_loop_pid=os.getpid())
        try:
            yield
        finally:
            recorded.clear()
            recorded.update(before)
