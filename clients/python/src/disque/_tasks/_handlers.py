"""Ensures that a handler's body has run before its job is acknowledged."""

import functools
import inspect
import math
from collections.abc import Callable

from ._shared_loop import visits
from ._successors import REMEDY

_GENERATOR_ERROR = f"a handler must not be or return a generator, because its body would never run, and {REMEDY}"


def check(handler: Callable[..., object]) -> None:
    """Refuse generator functions. One that is hidden in a wrapper is detected by its return value instead."""
    while isinstance(handler, functools.partial):
        handler = handler.func
    for function in (handler, type(handler).__call__):
        if inspect.isasyncgenfunction(function) or (
            # `types.coroutine` makes a generator awaitable.
            inspect.isgeneratorfunction(function) and not function.__code__.co_flags & inspect.CO_ITERABLE_COROUTINE
        ):
            raise TypeError(_GENERATOR_ERROR)


async def resolve(returned: object) -> object:
    """Await a handler's return value until it is a final result."""
    while inspect.isawaitable(returned):
        returned = await returned
    return _refuse_generator(returned)


def resolve_blocking(returned: object, patience: float = math.inf) -> object:
    """Like `resolve`, for a worker thread. An awaitable runs in the process's shared event loop."""
    if not inspect.isawaitable(returned):
        return _refuse_generator(returned)
    return visits.run(resolve(returned), patience)


def _refuse_generator(result: object) -> object:
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError(_GENERATOR_ERROR)
    return result
