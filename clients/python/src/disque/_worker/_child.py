"""A worker process under a supervisor: how it is told to stop, what it reports, and how it exits."""

import atexit
import json
import logging
import math
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Literal, NoReturn

from ..errors import AccessDenied
from ._job_table import JobTable

log = logging.getLogger("disque.worker")

STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
#: Ends the grace period. The supervisor sends it on a repeated signal.
QUIT_SIGNALS = (signal.SIGQUIT,) if hasattr(signal, "SIGQUIT") else ()
#: A signal to a process group arrives twice if a parent forwards it. Repeats within this many seconds count as one.
DUPLICATE_WITHIN = 1.0
#: Mistakes in the configuration, which a new process would make again.
FATAL = (AccessDenied, ValueError, TypeError)
#: The environment variable that tells a spawned process its supervisor's PID and the descriptors that they share.
SUPERVISOR_VARIABLE = "DISQUE_SUPERVISOR"

Message = dict[str, Any]
#: The supervisor's answer about a suspect: an isolator has it, all are busy, or the asking process is to run it.
Isolation = Literal["taken", "busy", "in-place"]


class StartInterrupted(SystemExit):
    """Interrupts the start of a worker.

    A stop signal raises this in a start hook, which may be waiting for something that never comes.
    """


class Channel:
    """One end of the two pipes between a supervisor and a worker process. Each message is a line of JSON."""

    def __init__(self, reader: int, writer: int) -> None:
        self.reader = reader
        self.writer = writer
        self._unfinished = b""
        self._writing = threading.Lock()
        os.set_blocking(reader, False)
        for descriptor in (reader, writer):
            os.set_inheritable(descriptor, False)

    @staticmethod
    def pair() -> tuple[Channel, Channel]:
        (first_reader, second_writer), (second_reader, first_writer) = os.pipe(), os.pipe()
        return Channel(first_reader, first_writer), Channel(second_reader, second_writer)

    def after_import(self) -> None:
        """The application may have patched `threading`, as gevent does, and an older lock would block all greenlets."""
        self._writing = threading.Lock()

    def send(self, kind: str, **fields: object) -> None:
        data = json.dumps({"kind": kind, **fields}).encode() + b"\n"
        with self._writing, suppress(BrokenPipeError):
            while data:
                data = data[os.write(self.writer, data) :]

    def receive(self) -> list[Message]:
        """The messages that have arrived. It does not wait."""
        with suppress(BlockingIOError):
            while data := os.read(self.reader, 65_536):
                self._unfinished += data
        *lines, self._unfinished = self._unfinished.split(b"\n")
        return [json.loads(line) for line in lines]

    def close(self) -> None:
        os.close(self.reader)
        os.close(self.writer)


class StopRequests:
    """Interprets signals. It takes no lock, because a signal handler can interrupt another."""

    def __init__(
        self, supervisor: int | None = None, channel: Channel | None = None, table: JobTable | None = None
    ) -> None:
        self._supervisor = supervisor
        self.channel = channel
        self.table = table
        self._interrupts = False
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
        if self._interrupts:
            self._interrupts = False
            raise StartInterrupted

    @contextmanager
    def interrupting(self) -> Iterator[None]:
        """A stop signal, also an earlier one, raises `StartInterrupted` in this block."""
        try:
            self._interrupts = True
            if self.stop:
                raise StartInterrupted
            yield
        finally:
            self._interrupts = False

    @contextmanager
    def logging_failure(self) -> Iterator[None]:
        """Log the stack trace of a start hook's `FATAL` error, of which the supervisor gets only the text."""
        try:
            yield
        except FATAL:
            if self.is_supervised:
                enable_loggers()
                log.exception("a start hook has failed")
            raise

    @property
    def has_lost_supervisor(self) -> bool:
        return self._supervisor is not None and os.getppid() != self._supervisor

    @property
    def is_signalled(self) -> bool:
        return self._first < math.inf

    def unblock(self) -> None:
        """Call this once the handlers are installed. The supervisor blocks the signals while it forks."""
        if self._supervisor:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, self.signals)

    def check_supervisor(self) -> None:
        if not self.stop and self.has_lost_supervisor:
            log.error("stopping, since the supervisor process has died")
            self.stop = True


def spawned() -> StopRequests | None:
    """If a supervisor has spawned this process, connect to it. Only the first call finds it."""
    if not (value := os.environ.pop(SUPERVISOR_VARIABLE, None)):
        return None
    supervisor, reader, writer, table = map(int, value.split(","))
    return StopRequests(supervisor, Channel(reader, writer), JobTable(table))


def handles_hangup() -> bool:
    """Whether the application has installed a handler for SIGHUP, or ignores it."""
    return signal.getsignal(signal.SIGHUP) != signal.SIG_DFL


def enable_loggers() -> None:
    """By default, `logging.config.dictConfig` disables all loggers that exist, which include this package's."""
    for name, logger in list(logging.root.manager.loggerDict.items()):
        if name.partition(".")[0] == "disque" and isinstance(logger, logging.Logger):
            logger.disabled = False


def serve(work: Callable[[StopRequests], None], requests: StopRequests) -> int:
    """Run `work` as the body of a worker process, and return the exit status."""
    assert requests.channel
    requests.channel.after_import()
    requests.channel.send("loaded", handles_hangup=handles_hangup())
    try:
        work(requests)
    except FATAL as error:
        log.debug("a worker process failed", exc_info=True)
        requests.channel.send("fatal", type=[isinstance(error, each) for each in FATAL].index(True), text=str(error))
    except BaseException:
        enable_loggers()
        log.exception("a worker process failed")
    else:
        return 0
    finally:
        end_group_if_orphaned(requests)
    return 1


def end_group_if_orphaned(requests: StopRequests) -> None:
    """Kill this process with the subprocesses of its tasks, if no supervisor is left to end those."""
    if requests.has_lost_supervisor and os.getpgrp() == os.getpid():
        run_exit_handlers()
        os.killpg(0, signal.SIGKILL)


def exit_now(status: int) -> NoReturn:
    """Exit without returning to the caller or waiting for other threads."""
    try:
        run_exit_handlers()
    finally:
        os._exit(status)


def run_exit_handlers() -> None:
    """Do the cleanup that `os._exit` and `os.exec` skip."""
    atexit._run_exitfuncs()
    logging.shutdown()
    flush()


def flush() -> None:
    for stream in (sys.stdout, sys.stderr):
        with suppress(AttributeError, OSError, ValueError):
            stream.flush()
