"""A worker process under a supervisor: how it is told to stop, what it reports, and how it exits."""

from __future__ import annotations

import atexit
import json
import logging
import math
import os
import signal
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NoReturn

from .errors import AccessDenied

log = logging.getLogger("disque.worker")

STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
#: Ends the grace period. The supervisor sends it on a repeated signal.
QUIT_SIGNALS = (signal.SIGQUIT,) if hasattr(signal, "SIGQUIT") else ()
#: A signal to a process group arrives twice if a parent forwards it. Repeats within this many seconds count as one.
DUPLICATE_WITHIN = 1.0
#: Mistakes in the configuration, which a new process would make again.
FATAL = (AccessDenied, ValueError, TypeError)
#: The environment variable that tells a spawned process its supervisor's PID and the descriptors of its channel.
SUPERVISOR_VARIABLE = "DISQUE_SUPERVISOR"

Message = dict[str, Any]


class Channel:
    """One end of the two pipes between a supervisor and a worker process. Each message is a line of JSON."""

    def __init__(self, reader: int, writer: int) -> None:
        self.reader = reader
        self.writer = writer
        self._unfinished = b""
        self._unsent: deque[bytes] = deque()
        self._writing = threading.Lock()
        os.set_blocking(reader, False)
        for descriptor in (reader, writer):
            os.set_inheritable(descriptor, False)

    @staticmethod
    def pair() -> tuple[Channel, Channel]:
        (first_reader, second_writer), (second_reader, first_writer) = os.pipe(), os.pipe()
        return Channel(first_reader, first_writer), Channel(second_reader, second_writer)

    def send(self, kind: str, **fields: object) -> None:
        self.send_later(kind, **fields)
        self.flush()

    def send_later(self, kind: str, **fields: object) -> None:
        """The message travels with the next `send` or `flush`, which saves a system call."""
        self._unsent.append(json.dumps({"kind": kind, **fields}).encode() + b"\n")

    def flush(self) -> None:
        with self._writing, suppress(BrokenPipeError):
            data = b"".join(self._unsent.popleft() for _ in range(len(self._unsent)))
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

    def __init__(self, supervisor: int | None = None, channel: Channel | None = None) -> None:
        self._supervisor = supervisor
        self.channel = channel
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

    @property
    def is_signalled(self) -> bool:
        return self._first < math.inf

    def unblock(self) -> None:
        """Call this once the handlers are installed. The supervisor blocks the signals while it forks."""
        if self._supervisor:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, self.signals)

    def check_supervisor(self) -> None:
        if self._supervisor and not self.stop and os.getppid() != self._supervisor:
            log.error("stopping, since the supervisor process has died")
            self.stop = True


def spawned() -> StopRequests | None:
    """If a supervisor has spawned this process, connect to it. Only the first call finds it."""
    if not (value := os.environ.pop(SUPERVISOR_VARIABLE, None)):
        return None
    supervisor, reader, writer = map(int, value.split(","))
    return StopRequests(supervisor, Channel(reader, writer))


def serve(work: Callable[[StopRequests], None], requests: StopRequests) -> int:
    """Run `work` as the body of a worker process, and return the exit status."""
    assert requests.channel
    requests.channel.send("loaded")
    try:
        work(requests)
    except FATAL as error:
        log.debug("a worker process failed", exc_info=True)
        requests.channel.send("fatal", type=[isinstance(error, each) for each in FATAL].index(True), text=str(error))
    except BaseException:
        log.exception("a worker process failed")
    else:
        requests.channel.flush()
        return 0
    return 1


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
