"""Sets a context variable within a block."""

from contextvars import ContextVar


class Assignment[T]:
    """A context manager that sets a context variable.

    It avoids the helpers of `contextlib`, which are slow enough to show in the cost of an enqueue.
    """

    def __init__(self, variable: ContextVar[T], value: T) -> None:
        self._variable = variable
        self._value = value

    def __enter__(self) -> None:
        self._previous = self._variable.set(self._value)

    def __exit__(self, *_: object) -> None:
        try:
            self._variable.reset(self._previous)
        except ValueError:  # The garbage collector closes an abandoned coroutine in another context.
            return
