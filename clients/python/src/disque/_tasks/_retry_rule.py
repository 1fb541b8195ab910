"""Decides by an exception's type whether a task is retried."""

from collections.abc import Iterable

from .._work import TryAgain
from ..cancellation import JobAborted
from ..errors import ProcessDied
from . import _exception_groups

ExceptionTypes = type[BaseException] | Iterable[type[BaseException]]


class RetryRule:
    def __init__(self, retry_on: ExceptionTypes | None = None, give_up_on: ExceptionTypes | None = None) -> None:
        self._retry_on = _classes("retry_on", BaseException if retry_on is None else retry_on)
        self._give_up_on = _classes("give_up_on", () if give_up_on is None else give_up_on)

    def gives_up(self, error: BaseException) -> bool:
        """The rule judges only the task's own errors, not a request for a retry or an interruption by the worker."""
        return self._gives_up(error, is_listed=False)

    def _gives_up(self, error: BaseException, *, is_listed: bool) -> bool:
        """A group is hopeless if one of its members is. `is_listed`: `retry_on` names a group that it is in."""
        if isinstance(error, (TryAgain, JobAborted, ProcessDied)):
            return False
        if isinstance(error, self._give_up_on):
            return True
        is_listed = is_listed or isinstance(error, self._retry_on)
        if members := _exception_groups.members(error):
            return any(self._gives_up(member, is_listed=is_listed) for member in members)
        return not is_listed


def _classes(option: str, given: ExceptionTypes) -> tuple[type[BaseException], ...]:
    classes = tuple(given) if isinstance(given, Iterable) else (given,)
    if not all(isinstance(each, type) and issubclass(each, BaseException) for each in classes):
        raise TypeError(f"{option} takes exception classes, not {given!r}")
    return classes
