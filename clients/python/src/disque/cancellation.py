"""How a worker tells a handler to stop."""

import asyncio
import contextlib
import threading
from collections.abc import Callable
from typing import Literal

Reason = Literal["cancelled", "lease-lost", "time-limit", "shutdown"]


class JobAborted(Exception):
    """Raised by `Cancellation.check`. The worker gives the job back, unless it is cancelled or no longer its own."""

    def __init__(self, reason: Reason) -> None:
        super().__init__(reason)
        self.reason = reason


class Cancellation:
    """The signal of one job. To stop early, raise. After `shutdown`, a return gives the job back too."""

    def __init__(self, reason: Reason | None = None) -> None:
        #: Why the handler should stop, or `None`. `shutdown` gives way to any later reason.
        self.reason = reason
        self._listeners: set[Callable[[], None]] = set()

    def __reduce__(self) -> tuple[object, ...]:
        return Cancellation, (self.reason,)

    def is_set(self) -> bool:
        return self.reason is not None

    def check(self) -> None:
        """Raise `JobAborted` if the signal is set."""
        if self.reason:
            raise JobAborted(self.reason)

    def set(self, reason: Reason) -> None:
        """Workers call this, from any thread. So can a test of a handler."""
        if self.reason in (None, "shutdown"):
            self.reason = reason
        for listener in list(self._listeners):
            listener()

    def wait(self, timeout: float | None = None) -> bool:
        """Block until the signal is set or the timeout has passed. Return whether it is set."""
        event = threading.Event()
        self._listeners.add(event.set)
        try:
            return self.is_set() or event.wait(timeout)
        finally:
            self._listeners.discard(event.set)

    async def wait_async(self, timeout: float | None = None) -> bool:
        """`wait` for coroutines."""
        loop, event = asyncio.get_running_loop(), asyncio.Event()

        def wake() -> None:
            with contextlib.suppress(RuntimeError):  # The loop has just been closed.
                loop.call_soon_threadsafe(event.set)

        self._listeners.add(wake)
        try:
            if not self.is_set():
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(event.wait(), timeout)
            return self.is_set()
        finally:
            self._listeners.discard(wake)
