"""Breaks the reference cycles between an exception and its frames.

They would keep a failed task's local variables until a full garbage collection. Frames that form no cycle stay intact,
because a log handler or an error tracker may read their variables later.
"""

import inspect
import traceback
from contextlib import suppress
from types import FrameType

_SUSPENDABLE = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR
#: The packages that pass an exception on within another object, such as a future.
_CALLERS = ("disque.", "asyncio.", "asgiref.")


def break_cycles(error: BaseException | None) -> None:
    chain: dict[int, BaseException] = {}
    while error is not None and id(error) not in chain:
        chain[id(error)] = error
        error = error.__cause__ or error.__context__
    for frame in {frame for each in chain.values() for frame, _ in traceback.walk_tb(each.__traceback__)}:
        # Clearing would close a suspended coroutine that has passed the exception on.
        if not frame.f_code.co_flags & _SUSPENDABLE:
            with suppress(RuntimeError):  # The frame is still running.
                _clear_if_in_cycle(frame, chain)


def _clear_if_in_cycle(frame: FrameType, chain: dict[int, BaseException]) -> None:
    if not frame.f_code.co_flags & inspect.CO_OPTIMIZED:  # It is the body of a module or a class.
        return
    is_caller = str(frame.f_globals.get("__name__")).startswith(_CALLERS)
    if is_caller or any(id(value) in chain for value in frame.f_locals.values()):
        frame.clear()
