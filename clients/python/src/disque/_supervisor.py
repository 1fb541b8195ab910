"""Signals, and running a worker in several processes."""

from __future__ import annotations

import atexit
import logging
import math
import os
import signal
import sys
import time
import weakref
from collections.abc import Callable
from contextlib import suppress

from ._work import log
from .errors import AccessDenied

STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
#: Ends the grace period. The supervisor sends it on a repeated signal.
QUIT_SIGNALS = (signal.SIGQUIT,) if hasattr(signal, "SIGQUIT") else ()
#: A signal to a process group arrives twice if a parent forwards it. Repeats within this many seconds count as one.
DUPLICATE_WITHIN = 1.0
#: Mistakes in the configuration, which a new process would make again.
FATAL = (AccessDenied, ValueError, TypeError)


class StopRequests:
    """Interprets signals. It takes no lock, because a signal handler can interrupt another."""

    def __init__(self, supervisor: int | None = None) -> None:
        self._supervisor = supervisor
        self.is_supervised = supervisor is not None
        self._first = math.inf
        self.signals = STOP_SIGNALS + (QUIT_SIGNALS if supervisor else ())
        self.stop = False
        #: Stop without waiting for running jobs.
        self.force = False

    def on_signal(self, number: int, _frame: object = None) -> None:
        self._first = min(self._first, time.monotonic())
        is_repeat = self._supervisor is None and time.monotonic() - self._first > DUPLICATE_WITHIN
        self.force |= is_repeat or number in QUIT_SIGNALS
        self.stop = True

    def unblock(self) -> None:
        """Call this once the handlers are installed. The supervisor blocks the signals while it forks."""
        if self._supervisor:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, self.signals)

    def check_supervisor(self) -> None:
        if self._supervisor and not self.stop and os.getppid() != self._supervisor:
            log.error("stopping, since the supervisor process has died")
            self.stop = True


def supervise(work: Callable[[StopRequests], None], processes: int, poll: Callable[[StopRequests], None]) -> None:
    """Run `work` in child processes until a stop is requested, by a signal or by `poll`. Replace children that exit.

    If a child ends with a `FATAL` error, the others are stopped and it is raised here.
    """
    reports, reporter = os.pipe()
    os.set_blocking(reports, False)
    failure = None
    requests = StopRequests()
    previous = {number: signal.signal(number, requests.on_signal) for number in STOP_SIGNALS}
    children: set[int] = set()
    sent = None
    next_start = 0.0
    try:
        while children or not requests.stop:
            while len(children) < processes and not (requests.stop or failure) and time.monotonic() >= next_start:
                children.add(_start(work, reporter))
            time.sleep(0.05)
            poll(requests)
            if failure := failure or _read_failure(reports):
                requests.stop = True
            wanted = signal.SIGQUIT if requests.force else signal.SIGTERM if requests.stop else None
            for child in list(children):
                exited, status = os.waitpid(child, os.WNOHANG)
                if exited:
                    children.remove(child)
                    if not requests.stop and not (failure := failure or _read_failure(reports)):
                        code = os.waitstatus_to_exitcode(status)
                        log.error("worker process %d ended with status %d and is replaced", child, code)
                        next_start = time.monotonic() + 1
                elif wanted and wanted != sent:
                    os.kill(child, wanted)
            sent = wanted
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler or signal.SIG_DFL)
        os.close(reports)
        os.close(reporter)
    if failure:
        raise failure


def _read_failure(reports: int) -> Exception | None:
    try:
        kind, _, text = os.read(reports, 4096).decode(errors="replace").partition("\0")[0].partition(" ")
    except BlockingIOError:
        return None
    return FATAL[int(kind)](text)


def _start(work: Callable[[StopRequests], None], reporter: int) -> int:
    requests = StopRequests(os.getpid())
    _flush()
    # A signal that arrives before the child has its own handlers must not be lost.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, requests.signals)
    try:
        if child := os.fork():
            return child
        status = 1
        try:
            _disown_inherited_resources()
            work(requests)
            status = 0
        except FATAL as error:
            log.debug("a worker process failed", exc_info=True)
            kind = [isinstance(error, each) for each in FATAL].index(True)
            os.write(reporter, f"{kind} {error}".encode(errors="replace")[:500] + b"\0")
        except BaseException:
            log.exception("a worker process failed")
        finally:
            try:
                # Returning would run the rest of the supervisor's program, and `os._exit` skips these.
                atexit._run_exitfuncs()
                logging.shutdown()
                _flush()
            finally:
                os._exit(status)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _disown_inherited_resources() -> None:
    """At a child's exit, the standard library must not remove the supervisor's temporary files or end its processes."""
    for finalizer in list(getattr(weakref.finalize, "_registry", ())):
        finalizer.atexit = False
    getattr(sys.modules.get("multiprocessing.process"), "_children", set()).clear()


def _flush() -> None:
    for stream in (sys.stdout, sys.stderr):
        with suppress(AttributeError, OSError, ValueError):
            stream.flush()
