"""Looks into exception groups, such as the one that `asyncio.TaskGroup` raises for the errors of its tasks."""

from collections.abc import Sequence

from .._work import GiveUp, Snooze, TryAgain
from ..cancellation import JobAborted


def members(error: BaseException) -> Sequence[BaseException]:
    """The exceptions of a group, and none for any other."""
    return error.exceptions if isinstance(error, BaseExceptionGroup) else ()


def leaves(error: BaseException) -> list[BaseException]:
    """The exceptions of a group and of the groups in it, or else the error itself."""
    return [leaf for member in members(error) for leaf in leaves(member)] or [error]


def unwrap_request(error: BaseException) -> BaseException:
    """Return the member with which a group says what is to become of its job, or else the error itself."""
    found = leaves(error)
    if gives_up := [each for each in found if isinstance(each, GiveUp)]:
        return gives_up[0]
    if all(isinstance(each, (TryAgain, JobAborted)) for each in found):
        return min(found, key=lambda each: isinstance(each, Snooze))  # A failure is counted if one member asks for it.
    return error
