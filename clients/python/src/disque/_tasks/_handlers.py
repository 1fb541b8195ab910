"""Ensures that a handler's body has run before its job is acknowledged."""

import asyncio
import functools
import inspect
from collections.abc import Callable

_GENERATOR_ERROR = "a handler must not be or return a generator, because its body would never run"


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


def resolve_blocking(returned: object) -> object:
    """Like `resolve`, for a worker thread. An awaitable runs in a new event loop."""
    if not inspect.isawaitable(returned):
        return _refuse_generator(returned)
    return asyncio.run(resolve(returned))


def _refuse_generator(result: object) -> object:
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError(_GENERATOR_ERROR)
    return result
