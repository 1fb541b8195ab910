"""Converts the positional and keyword arguments of a Django task by its annotations."""

import functools
import inspect
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from django.tasks import Task
from django.utils.json import normalize_json

from .._tasks._conversion import Conversion, Direction, signature

Arguments = tuple[list[Any], dict[str, Any]]


@functools.cache
def conversion(function: Callable[..., Any]) -> Conversion:
    return Conversion(function)


def check(task: Task, args: Sequence[Any], kwargs: Mapping[str, Any]) -> None:
    """Raise `TypeError` if the call is sure to fail. A decorator may take other arguments than its function."""
    signature(task.func, follow_wrapped=False).bind(*_context(task), *args, **kwargs)


def bind(task: Task, args: Sequence[Any], kwargs: Mapping[str, Any]) -> inspect.BoundArguments | None:
    """`None` if they do not fit the function within the decorators."""
    try:
        return conversion(task.func).signature.bind(*_context(task), *args, **kwargs)
    except TypeError:
        return None


def convert(direction: Direction, task: Task, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Arguments:
    """Each argument stays positional or named, as it was given."""
    if (bound := bind(task, args, kwargs)) is None:
        return _convert_named(direction, task, args, kwargs)
    given = dict(bound.arguments)
    if task.takes_context:
        given.pop("context", None)  # It only holds the place, and Django demands this name.
    bound.arguments.update(conversion(task.func).arguments(direction, given))
    named = {**bound.arguments, **bound.kwargs}
    return list(bound.args[task.takes_context :][: len(args)]), {name: named[name] for name in kwargs}


def _convert_named(direction: Direction, task: Task, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Arguments:
    """For a function whose decorator supplies an argument, which may shift the positional ones.

    So those stay as they are if they are JSON. Otherwise they are passed by name.
    """
    own = conversion(task.func)
    parameters = list(own.signature.parameters.values())[task.takes_context :]
    names = [each.name for each in parameters if each.kind is each.POSITIONAL_OR_KEYWORD]
    try:
        normalize_json(args)
    except TypeError:
        if len(args) > len(names):
            raise
        args, kwargs = (), dict(**dict(zip(names, args, strict=False)), **kwargs)
    return list(args), own.arguments(direction, kwargs)


def _context(task: Task) -> list[None]:
    return [None] if task.takes_context else []
