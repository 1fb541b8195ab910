"""An event loop that goes on in another thread while one of its coroutines waits for a job with a blocking call.

That job may be a coroutine of the same loop, and would otherwise never end.
"""

import asyncio
import selectors
import threading
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext


class _Reclaimed(SystemExit):
    """Ends the thread that runs the loop. Only a `SystemExit` leaves `run_forever` before the next callback."""

    def __init__(self) -> None:
        self.has_left = threading.Event()

    def throw(self) -> None:
        raise self


class LendableLoop(asyncio.SelectorEventLoop):
    """Runs in daemon threads, one at a time, from `start` until `end`."""

    #: Set if its coroutines keep state that only their thread can read. It is then not lent unless that is forced.
    needs_one_thread = False

    def __init__(self) -> None:
        # gevent may replace the base class after this module is imported.
        class Selector(selectors.DefaultSelector):
            def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
                """Under gevent, the other threads run in here, and must not take this for their running loop."""
                loop = asyncio._get_running_loop()
                asyncio._set_running_loop(None)
                try:
                    return super().select(timeout)
                finally:
                    asyncio._set_running_loop(loop)

        super().__init__(Selector())

    def start(self) -> None:
        threading.Thread(target=self._serve, name="disque-event-loop", daemon=True).start()

    def end(self, timeout: float) -> None:
        self._reclaim().wait(timeout)

    @contextmanager
    def lent(self) -> Iterator[None]:
        """Call this in a callback of the loop. Within the block, this thread has no running loop."""
        # The interrupted iteration has counted its callbacks, and takes that many when it goes on.
        counted, task = len(self._ready), asyncio.current_task()  # type: ignore[attr-defined]
        if task:
            asyncio._leave_task(self, task)
        asyncio._set_running_loop(None)
        self._thread_id: int | None = None
        has_stand_in = False
        try:
            self.start()
            has_stand_in = True
            yield
        finally:
            if has_stand_in:
                self._reclaim().wait()
            self._thread_id = threading.get_ident()
            asyncio._set_running_loop(self)
            if task:
                asyncio._enter_task(self, task)
            for _ in range(counted):
                self.call_soon(int)

    def _reclaim(self) -> threading.Event:
        request = _Reclaimed()
        self.call_soon_threadsafe(request.throw)
        return request.has_left

    def _serve(self) -> None:
        while True:
            try:
                self.run_forever()
            except _Reclaimed as request:
                return request.has_left.set()
            except SystemExit, KeyboardInterrupt:
                continue  # The task that has raised it keeps it as its result, and the other tasks go on.


@contextmanager
def lending_loop(*, force: bool = False) -> Iterator[None]:
    """Wraps a blocking wait for a job. It has an effect only in a coroutine of a `LendableLoop`."""
    loop = asyncio._get_running_loop()
    # Under gevent, a thread can see the loop of another.
    if isinstance(loop, LendableLoop) and loop._thread_id == threading.get_ident():
        with loop.lent() if force or not loop.needs_one_thread else nullcontext():
            yield
    else:
        yield
