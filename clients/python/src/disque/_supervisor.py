"""Runs a worker in several processes, and replaces those that exit."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable
from dataclasses import dataclass

from ._child import FATAL, STOP_SIGNALS, Channel, Message, StopRequests, log
from ._starters import Starter

#: Seconds between two looks at the processes.
POLL = 0.05
#: Seconds before a process that has died is replaced.
RESTART_DELAY = 1.0


@dataclass(eq=False)
class Child:
    pid: int
    channel: Channel
    #: The last stop signal that it was sent.
    signalled: int | None = None


class Supervisor:
    """If a process ends with a `FATAL` error, the others are stopped and `run` raises it."""

    def __init__(self, start: Starter, processes: int, poll: Callable[[StopRequests], None] | None = None) -> None:
        """`poll` is called regularly, and can request a stop as a signal does."""
        self._start = start
        self._processes = processes
        self._poll = poll
        self._requests = StopRequests()
        self._children: list[Child] = []
        self._failure: BaseException | None = None
        self._has_loaded = False
        self._next_start = 0.0

    def run(self) -> None:
        previous = {number: signal.signal(number, self._requests.on_signal) for number in STOP_SIGNALS}
        try:
            while self._children or not self._requests.stop:
                self._start_missing()
                time.sleep(POLL)
                if self._poll:
                    self._poll(self._requests)
                for child in list(self._children):
                    self._check(child)
        finally:
            for number, handler in previous.items():
                signal.signal(number, handler or signal.SIG_DFL)
        if self._failure:
            raise self._failure

    def _start_missing(self) -> None:
        while len(self._children) < self._processes and not self._requests.stop:
            if time.monotonic() < self._next_start:
                return
            ours, theirs = Channel.pair()
            self._children.append(Child(self._start(theirs), ours))
            theirs.close()

    def _check(self, child: Child) -> None:
        has_exited, status = os.waitpid(child.pid, os.WNOHANG)
        for message in child.channel.receive():
            self._on_message(message)
        if has_exited:
            self._on_exit(child, os.waitstatus_to_exitcode(status))
        elif self._requests.stop:
            self._signal(child, signal.SIGQUIT if self._requests.force else signal.SIGTERM)

    def _on_message(self, message: Message) -> None:
        if message["kind"] == "loaded":
            self._has_loaded = True
        elif message["kind"] == "fatal":
            self._fail(FATAL[message["type"]](message["text"]))

    def _on_exit(self, child: Child, code: int) -> None:
        self._children.remove(child)
        child.channel.close()
        if self._requests.stop:
            return
        if not self._has_loaded:
            # The application cannot be imported, and the process has printed why.
            return self._fail(SystemExit(code if code >= 0 else 128 - code))
        log.error("worker process %d ended with status %d and is replaced", child.pid, code)
        self._next_start = time.monotonic() + RESTART_DELAY

    def _signal(self, child: Child, number: int) -> None:
        if child.signalled != number:
            child.signalled = number
            os.kill(child.pid, number)

    def _fail(self, failure: BaseException) -> None:
        self._failure = self._failure or failure
        self._requests.stop = True
