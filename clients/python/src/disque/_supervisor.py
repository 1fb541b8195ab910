"""Runs a worker in several processes, replaces those that exit or freeze, and has their jobs given back."""

from __future__ import annotations

import math
import os
import selectors
import signal
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from ._child import FATAL, STOP_SIGNALS, Channel, Message, StopRequests, log
from ._starters import Starter

#: Seconds between two looks at the processes.
POLL = 0.05
#: Seconds in which the messages of a busy process collect, so that one read gets many.
BATCH = 0.02
#: Seconds before a process that has died is replaced.
RESTART_DELAY = 1.0
#: A process that is silent for so many seconds after a job's time limit is killed: the job may never release the GIL.
FROZEN_AFTER = 5.0
#: More seconds after the grace period, in which a process is silent because it gives its jobs back.
CLOSING = 10.0


@dataclass(eq=False)
class Child:
    pid: int
    channel: Channel
    #: What it has reported about the jobs that it holds, by ID and token.
    jobs: dict[tuple[str, int], Message] = field(default_factory=dict)
    heard_at: float = field(default_factory=time.monotonic)
    has_loaded: bool = False
    #: It will exit, and its replacement starts at once.
    is_retiring: bool = False
    #: The last stop signal that it was sent.
    signalled: int | None = None
    grace: float = math.inf
    #: When its grace period ends, once it has been told to stop.
    grace_ends_at: float = math.inf


class Supervisor:
    """If a process ends with a `FATAL` error, the others are stopped and `run` raises it."""

    def __init__(self, start: Starter, processes: int, poll: Callable[[StopRequests], None] | None = None) -> None:
        """`poll` is called regularly, and can request a stop as a signal does."""
        self._start = start
        self._processes = processes
        self._poll = poll
        self._requests = StopRequests()
        self._children: list[Child] = []
        self._channels = selectors.PollSelector()
        #: The jobs of processes that have ended, until another process takes them.
        self._orphans: dict[tuple[str, int], Message] = {}
        self._failure: BaseException | None = None
        self._has_loaded = False
        self._are_schedules_set = False
        #: The nodes that the processes have discovered. A new one needs them if the configured node is down.
        self._nodes: list[object] = []
        self._next_start = 0.0
        self._forwarded: set[int] = set()
        #: Set it, from any thread, to replace all processes. `None` if the code is not reloaded.
        self.has_code_changed: bool | None = None

    def run(self) -> None:
        previous = {number: signal.signal(number, self._requests.on_signal) for number in STOP_SIGNALS}
        try:
            while self._children or not self._requests.stop:
                self._reload_if_changed()
                self._start_missing()
                time.sleep(BATCH)
                self._channels.select(POLL)
                if self._poll:
                    self._poll(self._requests)
                for child in list(self._children):
                    self._check(child)
                self._hand_over_orphans()
        finally:
            for number, handler in previous.items():
                signal.signal(number, handler or signal.SIG_DFL)
        if self._failure:
            raise self._failure

    def forward(self, number: int, _frame: object = None) -> None:
        """A handler for signals that are meant for the application."""
        self._forwarded.add(number)
        for child in self._children:
            if child.has_loaded:
                os.kill(child.pid, number)

    def _reload_if_changed(self) -> None:
        if self.has_code_changed:
            self.has_code_changed, self._has_loaded, self._are_schedules_set, self._next_start = False, False, False, 0
            log.info("the code has changed, so the worker processes are replaced")
            for child in self._children:
                child.is_retiring = True
                self._signal(child, signal.SIGTERM)

    def _start_missing(self) -> None:
        for _ in range(self._processes - sum(not child.is_retiring for child in self._children)):
            if self._requests.stop or time.monotonic() < self._next_start:
                return
            ours, theirs = Channel.pair()
            self._children.append(Child(self._start(theirs), ours))
            theirs.close()
            self._channels.register(ours.reader, selectors.EVENT_READ)
            # A later replacement must not undo what a newer version of the application has set meanwhile.
            if not self._are_schedules_set:
                ours.send("set-schedules")

    def _check(self, child: Child) -> None:
        has_exited, status = os.waitpid(child.pid, os.WNOHANG)
        if has_exited:
            self._children.remove(child)
        for message in child.channel.receive():
            child.heard_at = time.monotonic()
            self._on_message(child, message)
        if has_exited:
            self._on_exit(child, os.waitstatus_to_exitcode(status))
        elif child.signalled != signal.SIGKILL and not self._kill_if_frozen(child) and self._requests.stop:
            self._signal(child, signal.SIGQUIT if self._requests.force else signal.SIGTERM)

    def _on_message(self, child: Child, message: Message) -> None:
        match message["kind"]:
            case "job":
                identity = {"id": message["id"], "token": message["token"]}
                child.jobs.setdefault((message["id"], message["token"]), identity).update(message["details"])
            case "settled":
                child.jobs.pop((message["id"], message["token"]), None)
            case "heartbeat":
                child.grace, self._nodes = message["grace"], message["nodes"] or self._nodes
                if self._nodes and not message["nodes"]:
                    child.channel.send("nodes", nodes=self._nodes)
            case "loaded":
                child.has_loaded = self._has_loaded = True
            case "retiring":
                child.is_retiring = True
            case "schedules-set":
                self._are_schedules_set = True
            case "fatal":
                self._fail(FATAL[message["type"]](message["text"]))

    def _kill_if_frozen(self, child: Child) -> bool:
        if time.monotonic() < child.heard_at + FROZEN_AFTER:
            return False
        limit = time.monotonic() - FROZEN_AFTER
        overdue = [job for job in child.jobs.values() if job.get("deadline", math.inf) < limit and "death" not in job]
        for job in overdue:
            # Where several jobs were running, any of them may have held up the others.
            if len(child.jobs) == 1 or job["is_suspect"]:
                job.setdefault("hung_at", "")
        if not (overdue or (child.jobs and child.grace_ends_at + CLOSING < limit)):
            return False
        missed = "a job's time limit" if overdue else "its grace period"
        log.error("worker process %d is killed, since it is frozen after %s", child.pid, missed)
        self._signal(child, signal.SIGKILL)
        return True

    def _on_exit(self, child: Child, code: int) -> None:
        self._channels.unregister(child.channel.reader)
        child.channel.close()
        how = f"ended with status {code}" if code >= 0 else f"was killed by signal {-code} ({signal.strsignal(-code)})"
        for key, job in child.jobs.items():
            self._orphans[key] = {"death": f"worker process {child.pid} {how}", **job}
        if self._requests.stop or (child.is_retiring and (code == 0 or child.signalled == signal.SIGTERM)):
            return
        # Either the application cannot be imported, and has printed why, or it does not handle a signal.
        if not self._has_loaded or -code in self._forwarded:
            return self._fail(SystemExit(code if code >= 0 else 128 - code))
        log.error("worker process %d %s and is replaced", child.pid, how)
        self._next_start = max(self._next_start, time.monotonic() + RESTART_DELAY)

    def _hand_over_orphans(self) -> None:
        """They stay on record until they are settled, in case their new process dies too."""
        heirs = [child for child in self._children if child.has_loaded and not child.is_retiring]
        while heirs and self._orphans:
            key, job = next(iter(self._orphans.items()))
            heir = max(heirs, key=lambda child: child.heard_at)
            # A full pipe would block the supervisor.
            if sum("death" in held for held in heir.jobs.values()) >= 8:
                return
            heir.jobs[key] = self._orphans.pop(key)
            heir.channel.send("orphan", **job)

    def _signal(self, child: Child, number: int) -> None:
        if child.signalled != number:
            child.signalled = number
            child.grace_ends_at = time.monotonic() + (child.grace if number == signal.SIGTERM else 0)
            os.kill(child.pid, number)

    def _fail(self, failure: BaseException) -> None:
        if self.has_code_changed is None:
            self._failure = self._failure or failure
            self._requests.stop = True
        else:
            log.error("the worker cannot start until the code changes: %r", failure)
            self._next_start = math.inf
