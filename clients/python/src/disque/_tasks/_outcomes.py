"""Reads what the function of a chunked task has returned. No value makes finished work repeat, or hides a failure."""

import asyncio
import concurrent.futures
from collections.abc import Awaitable, Iterator
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Any

from .._work import GiveUp
from . import _successors

#: How deep a value that is no list of outcomes is searched for unfinished work.
DEPTH = 3
_FUTURES = (asyncio.Future, concurrent.futures.Future)
_UNFINISHED = (BaseException, Awaitable, Iterator, AsyncGeneratorType, *_FUTURES)


def read(task: str, returned: object, count: int) -> list[object] | None:
    """Return the result or the error of each job, or `None` if all have succeeded without a result of their own."""
    if isinstance(returned, BaseException):
        raise returned
    if returned is None:
        return [None] * count
    if isinstance(returned, (list, tuple)) and len(returned) == count:
        return [_outcome(each) for each in returned]
    has_successor = _successors.has_successor(returned, may_consume=True)
    if isinstance(returned, (list, tuple)):
        what = str(len(returned))
    elif has_successor or _has_unfinished_work(returned, DEPTH):
        what = f"a {type(returned).__name__}"
    else:
        return None
    text = f"the task {task} must return nothing, or {count} outcomes, not {what}, so this job may be done or not"
    return [GiveUp(f"{text}; {_successors.REMEDY}" if has_successor else text) for _ in range(count)]


def _outcome(value: object) -> object:
    if isinstance(value, GeneratorType) and _successors.has_successor(value, may_consume=True):
        return GiveUp(_successors.REMEDY)
    if isinstance(value, (CoroutineType, GeneratorType, AsyncGeneratorType)):
        return TypeError(f"the outcome of a job must not be a {type(value).__name__}, whose code has not run")
    if not isinstance(value, _FUTURES):
        return value
    if value.cancelled():
        return concurrent.futures.CancelledError()
    if not value.done():
        return GiveUp("the outcome of a job must not be a future that is still running: wait for it")
    return value.exception() or value.result()


def _has_unfinished_work(value: Any, depth: int) -> bool:
    """Whether the value contains an error, or code that has yet to run."""
    # A database cursor is an iterator too, but one that `execute` returns has done its work.
    if hasattr(type(value), "rowcount"):
        return False
    if isinstance(value, _UNFINISHED):
        return True
    return depth > 0 and any(_has_unfinished_work(each, depth - 1) for each in _successors.parts(value))
