"""Runs a worker in several processes, replaces those that exit, retire or freeze, and has their jobs given back.

A retiring process finishes its jobs beside its replacement. If the application cannot run in an extra process, as when
it listens on a port, processes are replaced in place: the new one starts after the old one has ended.
"""

import json
import math
import os
import selectors
import signal
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress

from .._connection import _fork
from .._nodes import Address, Node, Topology
from .._work import IDLE_POLL, LONGEST_FREEZE, POLL
from .._worker._child import FATAL, STOP_SIGNALS, Channel, Message, StopRequests, log
from .._worker._job_table import JobTable, Key, Record
from .._worker._orphans import Orphan
from . import _health
from ._frozen import CLOSING, FROZEN_AFTER, Freeze
from ._isolators import Isolators, Request
from ._lease_keeper import LeaseKeeper
from ._starters import Starter
from ._supervised import Child, Fetching, Replacement, Role, Startup
from ._watchdog import Watchdog

#: Seconds before a process that has died without a job is replaced. They double while processes fail to start.
RESTART_DELAYS = (1.0, 30.0)
#: Seconds for which processes are replaced in place after an extra one has failed to start.
IN_PLACE_FOR = 60.0
#: As many processes may retire at once as there are serving ones, and at least so many.
FEWEST_RETIRING = 4
#: Seconds after a stop signal at which a process that is still starting is killed.
STARTUP_GRACE = 5.0
#: The bytes of the orphans that a process gives back at a time. A full pipe would block the supervisor.
ORPHAN_BYTES = 32_768


class Supervisor:
    """Starts, watches and replaces worker processes.

    If a process ends with a `FATAL` error, the others are stopped and `run` raises it.
    """

    def __init__(self, start: Starter, processes: int, poll: Callable[[StopRequests], None] | None = None) -> None:
        """`poll` is called regularly, and can request a stop as a signal does."""
        self._start = start
        self._processes = processes
        self._poll = poll
        self._requests = StopRequests()
        self._children: list[Child] = []
        self._isolators = Isolators(self._children, processes, self._start_isolator)
        self._health = _health.Health(self._children, self._requests)
        self._freezes: dict[Child, Freeze] = {}
        #: The jobs of processes that have ended, until another process takes them.
        self._orphans: dict[Key, Orphan] = {}
        #: What the processes know of the cluster. A new one needs the nodes if the configured one is down.
        self._topology = Topology([])
        self._nodes: list[tuple[str, str, int]] = []
        self._keeper = LeaseKeeper(self._topology)
        self._failure: BaseException | None = None
        self._has_loaded = False
        self._are_schedules_set = False
        self._next_start = self._in_place_until = 0.0
        self._restart_delay = RESTART_DELAYS[0]
        self._forwarded: set[int] = set()
        self._has_hangup = self._should_suspend = False
        #: Whether the application has a handler for SIGHUP. `None` until it has loaded.
        self._handles_hangup: bool | None = None
        #: Set it, from any thread, to replace all processes. `None` if the code is not reloaded.
        self.has_code_changed: bool | None = None

    def run(self, health_address: tuple[str, int] | None = None) -> None:
        with ExitStack() as cleanup:
            self._handle_signals(cleanup)
            watchdog = cleanup.enter_context(closing(Watchdog()))
            if health_address:
                cleanup.enter_context(_health.serving(self._health, *health_address))
            cleanup.callback(lambda: self._keeper.close([orphan.record for orphan in self._orphans.values()]))
            while self._children or not self._requests.stop:
                self._reload_if_changed()
                self._retire_replaced()
                self._start_missing()
                watchdog.watch(self._times_to_stop())
                self._suspend_if_asked()
                self._wait()
                if self._poll:
                    self._poll(self._requests)
                self._check_children()
                self._answer_hangup()
                self._hand_over_orphans()
                self._isolators.tend(is_stopping=self._requests.stop)
                self._keep_leases()
                self._health.looped_at = time.monotonic()
            watchdog.watch({})
        if self._failure:
            raise self._failure

    def forward(self, number: int, _frame: object = None) -> None:
        """A handler for signals that are meant for the application."""
        self._forwarded.add(number)
        for child in self._children:
            if child.startup is Startup.LOADING:
                child.pending_signals.add(number)
            else:
                child.send_signal(number)

    def _handle_signals(self, cleanup: ExitStack) -> None:
        for number in STOP_SIGNALS:
            cleanup.callback(signal.signal, number, signal.signal(number, self._requests.on_signal) or signal.SIG_DFL)
        for number, handler in ((signal.SIGHUP, self._on_hangup), (signal.SIGTSTP, self._on_suspend)):
            if signal.getsignal(number) == signal.SIG_DFL:
                signal.signal(number, handler)
                _fork.reset_signal_in_child(number)
                cleanup.callback(signal.signal, number, signal.SIG_DFL)

    def _on_suspend(self, _number: int, _frame: object) -> None:
        self._should_suspend = True

    def _suspend_if_asked(self) -> None:
        """Pass Ctrl-Z on to the processes. Outside the terminal's session, only SIGSTOP suspends them."""
        if not self._should_suspend:
            return
        for child in self._children:
            child.signal_group(signal.SIGSTOP)
        handler = signal.signal(signal.SIGTSTP, signal.SIG_DFL)
        self._should_suspend = False
        signal.raise_signal(signal.SIGTSTP)  # It returns when this process is resumed.
        signal.signal(signal.SIGTSTP, handler)
        for child in self._children:
            child.signal_group(signal.SIGCONT)

    def _times_to_stop(self) -> dict[int, float]:
        return {child.pid: child.grace + CLOSING if child.is_ready else STARTUP_GRACE for child in self._children}

    def _on_hangup(self, _number: int, _frame: object) -> None:
        self._has_hangup = True

    def _answer_hangup(self) -> None:
        """SIGHUP stops the worker, unless the application has a use for it."""
        if self._has_hangup and self._handles_hangup is not None:
            self._has_hangup = False
            if self._handles_hangup:
                self.forward(signal.SIGHUP)
            else:
                self._requests.stop = True

    def _wait(self) -> None:
        """Wait for a message, or until a process may have frozen. An exit closes the process's pipe."""
        heartbeat = min((child.table.heartbeat for child in self._children), default=0)
        timeout = max(POLL, min(heartbeat + FROZEN_AFTER - time.monotonic(), IDLE_POLL))
        if not self._children:  # An empty kqueue may return at once.
            return time.sleep(timeout)
        with selectors.DefaultSelector() as channels:
            for child in self._children:
                channels.register(child.channel.reader, selectors.EVENT_READ)
            if channels.select(timeout):
                time.sleep(POLL / 10)  # The pipe closes shortly before the exit status is there.

    def _reload_if_changed(self) -> None:
        if self.has_code_changed:
            self.has_code_changed, self._has_loaded, self._are_schedules_set, self._next_start = False, False, False, 0
            log.info("the code has changed, so the worker processes are replaced")
            for child in self._children:
                child.fetching = Fetching.ENDED
                child.stop(signal.SIGTERM)

    def _is_in_place(self) -> bool:
        return time.monotonic() < self._in_place_until

    def _retire_replaced(self) -> None:
        """Decide for each process that should retire whether it does so now, soon, or when there is room."""
        for child in self._children:
            if not child.is_serving or child.replacement is Replacement.NOT_NEEDED:
                continue
            leaving = sum(each.replacement is Replacement.UNDER_WAY for each in self._children)
            if leaving < max(self._processes, FEWEST_RETIRING):
                child.replacement = Replacement.UNDER_WAY
            is_paused = child.fetching is Fetching.PAUSED
            has_spare = sum(each.is_serving and each.is_ready for each in self._children) > self._processes
            if self._is_in_place() or (child.replacement is Replacement.UNDER_WAY and (is_paused or has_spare)):
                child.retire()
            elif is_paused:
                child.fetching = Fetching.ON
                child.channel.send("keep-working")
                message = "worker process %d keeps working, since %d processes are still finishing their jobs"
                log.warning(message, child.pid, leaving)

    def _start_missing(self) -> None:
        present = sum(child.is_serving and child.replacement is not Replacement.UNDER_WAY for child in self._children)
        for _ in range(self._processes - present):
            if self._may_start():
                self._start_child(is_isolator=False)

    def _start_isolator(self) -> Child | None:
        return self._start_child(is_isolator=True) if self._may_start() else None

    def _may_start(self) -> bool:
        has_room = len(self._children) < self._processes or not self._is_in_place()
        return has_room and not self._requests.stop and time.monotonic() >= self._next_start

    def _start_child(self, *, is_isolator: bool) -> Child:
        (ours, theirs), table = Channel.pair(), JobTable()
        # The process reads these before it fetches.
        if is_isolator:
            ours.send("be-isolator")
        # A refused schedule stops only a worker that is starting, and not one that replaces a process later.
        elif not self._are_schedules_set:
            ours.send("set-schedules")
        is_extra = len(self._children) >= self._processes
        role = Role.ISOLATOR if is_isolator else Role.EXTRA if is_extra else Role.REGULAR
        self._children.append(child := Child(self._start(theirs, table), ours, table, role))
        theirs.close()
        os.close(table.descriptor)
        return child

    def _check_children(self) -> None:
        exit_codes = self._reap()
        ended = [child for child in self._children if child.pid in exit_codes]
        self._children[:] = [child for child in self._children if child not in ended]
        for child in [*ended, *self._children]:
            for message in child.channel.receive():
                self._on_message(child, message)
        for child in ended:
            self._on_exit(child, exit_codes[child.pid])
        for child in self._children:
            if self._requests.stop:
                child.stop(signal.SIGQUIT if self._requests.force else signal.SIGTERM)
            if child.signalled != signal.SIGKILL:
                self._kill_if_stuck(child)

    def _reap(self) -> dict[int, int]:
        """The exit codes of the processes that have ended. Process 1 also reaps the orphaned ones that it inherits."""
        exit_codes = {}
        for pid in [-1] if os.getpid() == 1 else [child.pid for child in self._children]:
            with suppress(ChildProcessError):
                while (ended := os.waitpid(pid, os.WNOHANG))[0]:
                    exit_codes[ended[0]] = os.waitstatus_to_exitcode(ended[1])
                    if pid != -1:
                        break
        return exit_codes

    def _on_message(self, child: Child, message: Message) -> None:
        match message["kind"]:
            case "loaded":
                child.startup, self._has_loaded = Startup.LOADED, True
                self._handles_hangup = self._handles_hangup or message["handles_hangup"]
                while child.pending_signals:
                    child.send_signal(child.pending_signals.pop())
            case "ready":
                child.startup, child.grace = Startup.READY, message["grace"]
                self._handles_hangup = message["handles_hangup"]
                child.partitioned = message.get("partitioned", [])
                self._restart_delay = RESTART_DELAYS[0]
                self._topology.seeds = [Address(**seed) for seed in message["seeds"]]
                child.channel.send("nodes", nodes=self._nodes)
            case "nodes":
                self._nodes, seed = message["nodes"], self._topology.seeds[0]
                self._topology.nodes = [Node(id, seed.at(host, port), 1) for id, host, port in self._nodes]
            case "connection":
                child.is_connected = message["is_connected"]
            case "attempts":
                self._health.attempts.update({(queue, outcome): count for queue, outcome, count in message["counts"]})
            case "outbox":
                self._health.record_outbox(message)
            case "hung":
                child.hung[tuple(message["key"])] = message["hung_at"]
            case "needs-replacement":
                child.ask_for_replacement(is_paused=message["is_paused"])
            case "isolate" if self._is_in_place():
                self._isolators.answer(Request(child, message), "in-place")
            case "isolate":
                self._isolators.reserve(Request(child, message))
            case "received":
                child.incoming.pop(tuple(message["key"]), None)
            case "given-back":
                child.orphans.pop(tuple(message["key"]), None)
            case "schedules-set":
                self._are_schedules_set = True
            # An extra process may have failed only because the others are running.
            case "fatal" if child.is_ready or child.role is Role.REGULAR:
                self._fail(FATAL[message["type"]](message["text"]))

    def _kill_if_stuck(self, child: Child) -> None:
        now, heartbeat = time.monotonic(), child.table.heartbeat
        if not child.is_ready:
            if now > child.signalled_at + STARTUP_GRACE:
                log.warning("worker process %d is killed, since it is still starting", child.pid)
                child.stop(signal.SIGKILL)
            return
        freeze = self._freezes.pop(child, None)
        if now < heartbeat + FROZEN_AFTER:
            return
        self._freezes[child] = freeze = freeze if freeze and freeze.since == heartbeat else Freeze(child, now)
        if kill := freeze.judge(now):
            log.error("worker process %d is killed, since it is frozen after %s", child.pid, kill.missed)
            child.blockers = kill.blockers
            child.stop(signal.SIGKILL)
        elif now > heartbeat + LONGEST_FREEZE and child.is_serving and child.replacement is Replacement.NOT_NEEDED:
            log.warning("worker process %d is replaced, since a job has blocked it for %g s", child.pid, LONGEST_FREEZE)
            child.replacement = Replacement.NEEDED

    def _on_exit(self, child: Child, code: int) -> None:
        child.clean_up()
        self._freezes.pop(child, None)
        how = f"ended with status {code}" if code >= 0 else f"was killed by signal {-code} ({signal.strsignal(-code)})"
        self._orphans |= {orphan.record.key: orphan for orphan in child.leave_orphans(how)}
        is_expected = code == 0 or child.signalled == signal.SIGTERM or not child.is_ready
        if self._requests.stop or (child.is_retiring and is_expected):
            self._health.exits["retired"] += 1
        elif child.is_ready:
            self._on_crash(child, code, how)
        else:
            self._on_failed_start(child, code, how)
        self._isolators.withdraw(child, "in-place" if self._is_in_place() else "busy")

    def _on_crash(self, child: Child, code: int, how: str) -> None:
        self._health.exits["crashed" if child.blockers is None else "frozen"] += 1
        if -code in self._forwarded:  # The application does not handle the signal.
            return self._fail(SystemExit(128 - code))
        log.error("worker process %d %s%s", child.pid, how, "" if child.is_isolator else " and is replaced")
        # The attempts of a job limit the crashes that it causes. Without a job, the process may crash at every start.
        if self._next_start < math.inf:
            self._next_start = 0 if child.jobs() else time.monotonic() + RESTART_DELAYS[0]

    def _on_failed_start(self, child: Child, code: int, how: str) -> None:
        self._health.exits["start_failed"] += 1
        if child.role is not Role.REGULAR and -code not in self._forwarded:
            self._in_place_until = time.monotonic() + IN_PLACE_FOR
            log.warning("an extra worker process could not start, so processes are replaced in place; it %s", how)
        # Either the application cannot be imported, and has printed why, or it does not handle a signal.
        elif not self._has_loaded or -code in self._forwarded:
            self._fail(SystemExit(code if code >= 0 else 128 - code))
        else:
            log.error("worker process %d %s and is replaced in %g s", child.pid, how, self._restart_delay)
            self._next_start = max(self._next_start, time.monotonic() + self._restart_delay)
            self._restart_delay = min(2 * self._restart_delay, RESTART_DELAYS[1])

    def _hand_over_orphans(self) -> None:
        """They stay on record until they are given back, in case their new process dies too."""
        heirs = [child for child in self._children if child.is_ready and child.is_serving and not child.signalled]
        if not (heirs and self._orphans):
            return
        heir = max(heirs, key=lambda child: child.table.heartbeat)
        room, orphans = ORPHAN_BYTES - len(json.dumps(list(heir.orphans.values()))), []
        # Refilling after each confirmation would return the jobs in small batches, and so make small chunks.
        if room < ORPHAN_BYTES / 2:
            return
        while room > 0 and self._orphans:
            key = next(iter(self._orphans))
            heir.orphans[key] = orphan = self._orphans.pop(key)
            orphans.append(orphan)
            room -= len(json.dumps(orphan))
        heir.channel.send("orphans", orphans=orphans)

    def _keep_leases(self) -> None:
        records: list[Record] = [orphan.record for orphan in self._orphans.values()]
        for child in self._freezes:
            records += [*child.jobs().values(), *(orphan.record for orphan in child.orphans.values())]
        self._keeper.keep(records)

    def _fail(self, failure: BaseException) -> None:
        if self.has_code_changed is None:
            self._failure = self._failure or failure
            self._requests.stop = True
        else:
            log.error("the worker cannot start until the code changes: %r", failure)
            self._next_start = math.inf
