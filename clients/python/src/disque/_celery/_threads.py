"""The background threads of one Kombu connection."""

import atexit
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

from .._connection import _fork
from ..client import Disque
from ..errors import DisqueError
from ._cluster import log

#: Seconds between two rounds of a thread's work.
PAUSE = 0.2
#: Most seconds for which the exit of the process waits for a native thread.
EXIT_TIMEOUT = 5.0


class Threads:
    """Runs work until the connection closes.

    In a gevent worker, a `threading.Thread` is a greenlet, and would stop while a task blocks. So there they are
    native threads. Each then has its own client, because gevent's sockets belong to one thread.
    """

    def __init__(self, disque: Disque, open_client: Callable[[], Disque], closed: threading.Event) -> None:
        self._disque = disque
        self._open_client = open_client
        self._started: set[str] = set()
        self.closed = closed

    def repeat(self, name: str, work: Callable[[Disque], None]) -> None:
        """Call `work` again and again, unless a thread with this name has been started."""
        if name not in self._started:
            self.start(name, lambda disque: self._repeat(work, disque))

    def start(self, name: str, main: Callable[[Disque], None]) -> None:
        """Call `main`, unless a thread with this name has been started. It must return once `closed` is set."""
        if name in self._started:
            return
        self._started.add(name)
        monkey = sys.modules.get("gevent.monkey")
        if monkey and monkey.is_module_patched("threading") and "celery.worker.consumer" in sys.modules:
            _native_threads.start(main, self._open_client())
        else:
            threading.Thread(target=main, args=[self._disque], name=f"disque-{name}", daemon=True).start()

    def _repeat(self, work: Callable[[Disque], None], disque: Disque) -> None:
        while True:
            # Under gevent, `closed` belongs to the main thread, so this does not wait on it.
            time.sleep(PAUSE)
            if self.closed.is_set():
                return
            try:
                work(disque)
            except DisqueError as error:
                log.warning("%s", error)


class NativeThreads:
    """Threads beside gevent's main loop. They end before the interpreter does, which they would otherwise crash."""

    def __init__(self) -> None:
        self._after_fork()
        _fork.reset_in_child(self)
        atexit.register(self._stop)

    def _after_fork(self) -> None:
        #: Each thread holds one of these locks.
        self._running: set[Any] = set()
        self._is_exiting = False

    def start(self, main: Callable[[Disque], None], disque: Disque) -> None:
        """Call `main` with this client, and then close it."""
        monkey = sys.modules["gevent.monkey"]
        start_thread, allocate_lock = monkey.get_original("_thread", ["start_new_thread", "allocate_lock"])
        if not self._is_exiting:
            (lock := allocate_lock()).acquire()
            self._running.add(lock)
            start_thread(self._run, (main, disque, lock))

    def _run(self, main: Callable[[Disque], None], disque: Disque, lock: Any) -> None:
        gevent = sys.modules["gevent"]
        try:
            with disque:
                greenlet = gevent.spawn(main, disque)
                while not (greenlet.dead or self._is_exiting):
                    greenlet.join(PAUSE)
                greenlet.kill()
            # This thread's event loop has descriptors of its own. Once destroyed, it keeps this frame alive.
            del main, disque, greenlet
            gevent.get_hub().destroy(destroy_loop=True)
        finally:
            self._running.discard(lock)
            lock.release()

    def _stop(self) -> None:
        self._is_exiting = True
        for lock in list(self._running):
            lock.acquire(timeout=EXIT_TIMEOUT)


_native_threads = NativeThreads()
