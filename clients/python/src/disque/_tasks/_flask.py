"""Pops the contexts of Flask that a job has pushed and left open.

They would vanish with the job's context variables, without their teardown functions. Flask-SQLAlchemy would then keep
one connection for each job. Keeping them for the thread instead would show the next job this job's `flask.g`.
"""

import sys
from collections.abc import Awaitable
from typing import Any

from .._work import log

#: The context variables in `flask.globals`. A request comes first, since popping it pops its own app context too.
_VARIABLES = ("_cv_request", "_cv_app")


class PoppingContexts:
    """Wraps a job's code, in the same `contextvars.Context`: Flask can pop a context only where it was pushed."""

    def __enter__(self) -> None:
        self._inherited = [_current(name) for name in _VARIABLES]

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        for name, outer in zip(_VARIABLES, self._inherited, strict=True):
            while (context := _current(name)) is not None and context is not outer:
                try:
                    context.pop(error)
                except Exception:
                    # The job has done its work, so it must not fail.
                    log.exception("a Flask context that the job has left open could not be popped")
                    if _current(name) is context:
                        break


async def popping_contexts_after[T](awaitable: Awaitable[T]) -> T:
    with PoppingContexts():
        return await awaitable


def _current(name: str) -> Any:
    variable = getattr(sys.modules.get("flask.globals"), name, None)
    return variable and variable.get(None)
