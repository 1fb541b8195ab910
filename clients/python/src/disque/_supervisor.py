"""Runs a worker in several processes, replaces those that exit or freeze, and has their jobs given back.

A job that may have killed a process is a suspect. It runs alone in an extra process, an isolator, while the other
processes keep fetching. The process that has fetched the suspect renews its lease until the isolator has started.
"""

from __future__ import annotations

import math
import os
import selectors
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

from ._child import FATAL, STOP_SIGNALS, Channel, Message, StopRequests, log
from ._rules import RUN_ALONE
from ._starters import Starter

#: Seconds between two looks at the processes.
POLL = 0.05
#: Seconds in which the messages of a busy process collect, so that one read gets many.
BATCH = 0.02
#: Seconds before a process that has died without a job is replaced.
RESTART_DELAY = 1.0
#: A process that is silent for so many seconds after a job's time limit is killed: the job may never release the GIL.
FROZEN_AFTER = 5.0
#: More seconds after the grace period, in which a process is silent because it gives its jobs back.
CLOSING = 10.0
#: There may be as many isolators as other processes, and at least so many: one long job must not hold up all suspects.
FEWEST_ISOLATORS = 2
#: Seconds after which an isolator without a job is stopped.
ISOLATOR_IDLE = 10.0


@dataclass(eq=False)
class Child:
    pid: int
    channel: Channel
    #: What it has reported about the jobs that it holds, by ID and token.
    jobs: dict[tuple[str, int], Message] = field(default_factory=dict)
    heard_at: float = field(default_factory=time.monotonic)
    has_loaded: bool = False
    #: Signals for the application, held until the process reports that it has loaded.
    pending_signals: set[int] = field(default_factory=set)
    #: Its start hooks have run.
    is_ready: bool = False
    #: It has a job that only its exit can stop. It keeps fetching until its replacement is ready.
    has_hung: bool = False
    is_isolator: bool = False
    #: For an isolator, the process that has asked it to run a suspect, and that request.
    request: tuple[Child, Message] | None = None
    busy_at: float = field(default_factory=time.monotonic)
    #: It will exit, and its replacement starts at once.
    is_retiring: bool = False
    #: The last stop signal that it was sent.
    signalled: int | None = None
    grace: float = math.inf
    #: When its grace period ends, once it has been told to stop.
    grace_ends_at: float = math.inf

    @property
    def is_serving(self) -> bool:
        return not (self.is_retiring or self.is_isolator)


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
                for child in self._children:
                    if child.is_isolator:
                        self._tend_isolator(child)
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
            else:
                child.pending_signals.add(number)

    def _reload_if_changed(self) -> None:
        if self.has_code_changed:
            self.has_code_changed, self._has_loaded, self._are_schedules_set, self._next_start = False, False, False, 0
            log.info("the code has changed, so the worker processes are replaced")
            for child in self._children:
                child.is_retiring = True
                self._signal(child, signal.SIGTERM)

    def _start_missing(self) -> None:
        for _ in range(self._processes - sum(child.is_serving and not child.has_hung for child in self._children)):
            if self._may_start():
                self._start_child(is_isolator=False)

    def _may_start(self) -> bool:
        return not self._requests.stop and time.monotonic() >= self._next_start

    def _start_child(self, *, is_isolator: bool) -> Child:
        ours, theirs = Channel.pair()
        # The process reads these before it fetches.
        if is_isolator:
            ours.send("be-isolator")
        # A later replacement must not undo what a newer version of the application has set meanwhile.
        elif not self._are_schedules_set:
            ours.send("set-schedules")
        self._children.append(child := Child(self._start(theirs), ours, is_isolator=is_isolator))
        theirs.close()
        self._channels.register(ours.reader, selectors.EVENT_READ)
        return child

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
                if not child.is_ready:
                    self._on_ready(child)
                child.grace, self._nodes = message["grace"], message["nodes"] or self._nodes
                if self._nodes and not message["nodes"]:
                    child.channel.send("nodes", nodes=self._nodes)
            case "loaded":
                child.has_loaded = self._has_loaded = True
                with suppress(ProcessLookupError):
                    while child.pending_signals:
                        os.kill(child.pid, child.pending_signals.pop())
            case "retiring":
                child.is_retiring = True
            case "hung":
                child.has_hung = True
            case "isolate":
                self._reserve_isolator(child, message)
            case "schedules-set":
                self._are_schedules_set = True
            case "fatal":
                self._fail(FATAL[message["type"]](message["text"]))

    def _on_ready(self, child: Child) -> None:
        child.is_ready = True
        if child.is_serving and (hung := [each for each in self._children if each.has_hung and each.is_serving]):
            hung[0].is_retiring = True
            hung[0].channel.send("replaced")

    def _reserve_isolator(self, asker: Child, request: Message) -> None:
        isolators = [each for each in self._children if each.is_isolator and not each.is_retiring]
        if free := [each for each in isolators if not (each.jobs or each.request)]:
            free[0].request = asker, request
        elif len(isolators) < max(self._processes, FEWEST_ISOLATORS) and self._may_start():
            self._start_child(is_isolator=True).request = asker, request
        else:
            self._answer(asker, request, is_taken=False)

    def _tend_isolator(self, isolator: Child) -> None:
        """Give an isolator its suspect once it is ready, and stop it when no suspects come."""
        if isolator.is_retiring or self._requests.stop:
            return self._refuse_request(isolator)
        if isolator.request and isolator.is_ready:
            (asker, request), isolator.request = isolator.request, None
            key = request["id"], request["token"]
            # The job may have been given back meanwhile.
            if asker in self._children and key in asker.jobs:
                isolator.jobs[key] = asker.jobs.pop(key)
                self._answer(asker, request, is_taken=True)
                isolator.channel.send("suspect", job=request["job"], failures=request["failures"])
        if isolator.jobs or isolator.request:
            isolator.busy_at = time.monotonic()
        elif time.monotonic() > isolator.busy_at + ISOLATOR_IDLE:
            isolator.is_retiring = True
            self._signal(isolator, signal.SIGTERM)

    def _refuse_request(self, isolator: Child) -> None:
        if isolator.request:
            self._answer(*isolator.request, is_taken=False)
            isolator.request = None

    def _answer(self, asker: Child, request: Message, *, is_taken: bool) -> None:
        if asker in self._children:
            asker.channel.send("isolation", id=request["id"], token=request["token"], is_taken=is_taken)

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
        self._refuse_request(child)
        # Most crashes come soon after their job has begun, so the newest job is a suspect at once.
        newest = next((job for job in reversed(child.jobs.values()) if "death" not in job), None)
        if newest and not newest.get("is_suspect"):
            newest["death"] = f"worker process {child.pid} {how}; {RUN_ALONE}"
        for key, job in child.jobs.items():
            self._orphans[key] = {"death": f"worker process {child.pid} {how}", **job}
        if self._requests.stop or (child.is_retiring and (code == 0 or child.signalled == signal.SIGTERM)):
            return
        # Either the application cannot be imported, and has printed why, or it does not handle a signal.
        if not self._has_loaded or -code in self._forwarded:
            return self._fail(SystemExit(code if code >= 0 else 128 - code))
        log.error("worker process %d %s%s", child.pid, how, "" if child.is_isolator else " and is replaced")
        # The attempts of a job limit the crashes that it causes. Without a job, the process may crash at every start.
        if not newest:
            self._next_start = max(self._next_start, time.monotonic() + RESTART_DELAY)

    def _hand_over_orphans(self) -> None:
        """They stay on record until they are settled, in case their new process dies too."""
        heirs = [child for child in self._children if child.has_loaded and child.is_serving]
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
