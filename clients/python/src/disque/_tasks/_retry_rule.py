"""Decides by an exception's type whether a task is retried."""

from __future__ import annotations

from collections.abc import Iterable

from .._work import TryAgain
from ..cancellation import JobAborted
from ..errors import ProcessDied

ExceptionTypes = type[BaseException] | Iterable[type[BaseException]]


class RetryRule:
    def __init__(self, retry_on: ExceptionTypes | None = None, give_up_on: ExceptionTypes | None = None) -> None:
        self._retry_on = _classes("retry_on", BaseException if retry_on is None else retry_on)
        self._give_up_on = _classes("give_up_on", () if give_up_on is None else give_up_on)

    def gives_up(self, error: BaseException) -> bool:
        """The rule judges only the task's own errors, not a request for a retry or an interruption by the worker."""
        if isinstance(error, (TryAgain, JobAborted, ProcessDied)):
            return False
        return isinstance(error, self._give_up_on) or not isinstance(error, self._retry_on)


def _classes(option: str, given: ExceptionTypes) -> tuple[type[BaseException], ...]:
    classes = tuple(given) if isinstance(given, Iterable) else (given,)
    if not all(isinstance(each, type) and issubclass(each, BaseException) for each in classes):
        raise TypeError(f"{option} takes exception classes, not {given!r}")
    return classes
