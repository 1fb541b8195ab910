"""The hooks of `around`: which ones a worker can use, and how the asyncio worker enters them."""

import functools
import inspect
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import AbstractAsyncContextManager, AbstractContextManager, AsyncExitStack, asynccontextmanager
from typing import Any

from ..jobs import Job

Around = Callable[[Job], AbstractContextManager[Any] | AbstractAsyncContextManager[Any]]


@asynccontextmanager
async def _example() -> AsyncIterator[None]:
    yield


def check(hooks: Iterable[Around], *, is_async: bool) -> None:
    """Refuse hooks with which every job would fail. One that is hidden in a wrapper shows only with the first job."""
    for hook in hooks:
        while isinstance(hook, functools.partial):
            hook = hook.func
        name = getattr(hook, "__qualname__", repr(hook))
        if inspect.iscoroutinefunction(hook) or inspect.isasyncgenfunction(hook) or inspect.isgeneratorfunction(hook):
            advice = "make it a generator with @contextmanager, or with @asynccontextmanager for the asyncio worker"
            raise ValueError(f"the around hook {name} returns no context manager: {advice}")
        if not is_async and _is_only_async(hook):
            raise ValueError(f"the around hook {name} is asynchronous, which needs a disque.asyncio.Worker")


def _is_only_async(hook: Around) -> bool:
    if isinstance(hook, type):
        return hasattr(hook, "__aenter__") and not hasattr(hook, "__enter__")
    # All functions that `asynccontextmanager` returns have the same code.
    return getattr(hook, "__code__", None) is _example.__code__


async def enter(stack: AsyncExitStack, hooks: Iterable[Around], job: Job) -> None:
    for hook in hooks:
        if isinstance(manager := hook(job), AbstractContextManager):
            stack.enter_context(manager)
        else:
            await stack.enter_async_context(manager)
