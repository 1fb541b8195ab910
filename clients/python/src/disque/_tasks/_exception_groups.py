"""Looks into exception groups, such as the one that `asyncio.TaskGroup` raises for the errors of its tasks."""

from __future__ import annotations

from collections.abc import Sequence


def members(error: BaseException) -> Sequence[BaseException]:
    """The exceptions of a group, and none for any other. Python 3.10 has the class only as a backport."""
    is_group = any(kind.__name__ == "BaseExceptionGroup" for kind in type(error).__mro__)
    return getattr(error, "exceptions", ()) if is_group else ()


def leaves(error: BaseException) -> list[BaseException]:
    """The exceptions of a group and of the groups in it, or else the error itself."""
    return [leaf for member in members(error) for leaf in leaves(member)] or [error]
