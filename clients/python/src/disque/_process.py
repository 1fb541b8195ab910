"""The process of a running worker, with threads or asyncio: which jobs may start in it, and when it must be replaced.

It tells its supervisor, if it has one, which jobs it holds. Should it die, another process gives them back.
"""

from __future__ import annotations

import base64
import math
import os
import random
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from typing import Any

from . import _batches, _child, _periodic, _rules
from ._child import Message, StopRequests
from ._core import Core
from ._delivery import Delivery, Outcome
from ._nodes import Node
from ._protocol import Call, to_fields, to_text
from ._registry import Functions
from ._work import CLEANUP, POLL, Snooze, log
from .cancellation import JobAborted
from .errors import DisqueError, ProcessDied, WorkerStuck
from .jobs import Job

#: Seconds between the messages that show the supervisor that this process is not frozen.
HEARTBEAT = 1.0
FETCH_WARNING_INTERVAL = 10.0
#: Without a supervisor, the seconds that a job which is to run alone waits for the others. Then it runs beside them.
LONGEST_WAIT_TO_RUN_ALONE = 300.0
#: Seconds after which a task without a time limit is logged, once for each queue.
LONG_RUN = 300.0
HUNG = "only that stops a job that has passed its time limit"


class WorkerProcess:
    def __init__(self, functions: Functions[Any], requests: StopRequests | None = None) -> None:
        self._functions = functions
        self._requests = requests or StopRequests()
        self.is_supervised = self._requests.is_supervised
        self._lock = threading.Lock()
        #: The jobs whose code is running, and those of them that have outlasted their time limit and `CLEANUP`.
        self._running: set[Delivery] = set()
        self._hung: set[Delivery] = set()
        #: The jobs that run alone, in the order of their turns.
        self._alone: list[Delivery] = []
        self._fetching = 0
        self._fetched = 0
        #: It fetches no more jobs, and exits when its jobs have ended.
        self.is_retiring = False
        self._has_hung = False
        #: It fetches nothing, and runs the suspects that the supervisor hands over, one at a time.
        self._is_isolator = False
        self._handed_over: list[Job] = []
        #: By ID and token, whether an isolator has taken a suspect of this process.
        self._isolation_answers: dict[tuple[str, int], bool] = {}
        #: A job was given up while its code, or a thread that the code has started, may still be running.
        self.has_aborted = False
        self._stuck_since = math.inf
        self._long_running_queues: set[str] = set()
        self._node_count = 0
        self._next_heartbeat = self._next_fetch_warning = 0.0
        self._should_set_schedules = not self.is_supervised

    @property
    def must_exit(self) -> bool:
        """Whether it is to exit to stop a job's code, so that the other jobs get only the grace period."""
        return self._has_hung and self.is_retiring

    def begin_fetch(self) -> bool:
        """Return whether one more job may be fetched now. If so, call `end_fetch` afterwards."""
        with self._lock:
            is_used_up = self._fetched + self._fetching >= (self._functions.max_tasks or math.inf)
            if self._alone or self.is_retiring or is_used_up:
                return False
            if self._is_isolator and (self._fetching or not self._handed_over):
                return False
            self._fetching += 1
            return True

    def take_handed_over(self) -> list[Job]:
        """After `begin_fetch`, the job that takes the place of a GETJOB in an isolator. In other processes, none."""
        return [self._handed_over.pop()] if self._is_isolator else []

    def end_fetch(self, jobs: Sequence[Job]) -> Job | None:
        """Return the job, if there is one. Call `settled` when it is no longer held."""
        if job := jobs[0] if jobs else None:
            self._functions._record_turn(job.queue)
            self._report(job, queue=job.queue, counters=[job.nacks, job.additional_deliveries])
        with self._lock:
            self._fetching -= 1
            self._fetched += len(jobs)
        if self._fetched >= (self._functions.max_tasks or math.inf):
            self._retire(f"it has fetched {self._fetched} jobs")
        return job

    def log_fetch_error(self, error: Exception) -> None:
        """Every fetching thread or task meets the same outage, so most repeats are left out."""
        if time.monotonic() >= self._next_fetch_warning:
            self._next_fetch_warning = time.monotonic() + FETCH_WARNING_INTERVAL
            log.warning("no jobs can be fetched: %s", error)

    def prepare(self, core: Core, delivery: Delivery) -> Call[Outcome | None]:
        """Wait until the job's code may run, and call `release` when it has. Or return an outcome instead."""
        # The process may end before its next poll, and its successor needs the nodes that it has discovered.
        self._send_heartbeat_if_due(core)
        if outcome := (yield from delivery.inspect(core)):
            return outcome
        if self._is_isolator:
            delivery.runs_alone = delivery.is_suspect = True
        elif delivery.runs_alone and self.is_supervised:
            return (yield from self._hand_over(delivery.job))
        if not (yield from self._await_turn(delivery)):
            return Outcome(error=JobAborted("shutdown"))
        delivery.start()
        if delivery.deadline < math.inf or delivery.is_suspect:
            self._report(delivery.job, deadline=delivery.deadline, is_suspect=delivery.is_suspect)
        return None

    def release(self, delivery: Delivery) -> None:
        """The job's code has stopped running."""
        with self._lock:
            self._running.discard(delivery)
            self._hung.discard(delivery)
        self.end_turn(delivery)
        if (limit := self._functions.max_memory) and (used := _resident_memory()) > limit:
            self._retire(f"it uses {used >> 20} MB")

    def end_turn(self, delivery: Delivery) -> None:
        """Let other jobs start again, if this one ran alone."""
        with self._lock, suppress(ValueError):
            self._alone.remove(delivery)

    def settled(self, job: Job) -> None:
        if self._requests.channel:
            self._requests.channel.send_later("settled", id=job.id, token=job.token)

    def is_hung(self, delivery: Delivery) -> bool:
        return delivery in self._hung

    def leaves_to_supervisor(self, delivery: Delivery) -> bool:
        """A hung job is given back after this process has ended, so that its next attempt does not run beside it."""
        is_left = self.must_exit and self.is_hung(delivery) and not self._requests.is_signalled
        if is_left:
            self._report(delivery.job, hung_at=delivery.hung_at)
        return is_left

    def poll(self, core: Core, concurrency: int) -> Iterator[Call[None]]:
        """Call this every `POLL` seconds, and run in the background what it yields."""
        self._check_hung(concurrency)
        self._warn_of_long_runs()
        self._send_heartbeat_if_due(core)
        if channel := self._requests.channel:
            channel.flush()
        for message in channel.receive() if channel else ():
            if message["kind"] == "orphan":
                yield self._give_back_orphan(core, message)
            elif message["kind"] == "nodes" and not (topology := core.pool.topology).nodes:
                topology.nodes = [Node(id, topology.seeds[0].at(host, port), 1) for id, host, port in message["nodes"]]
            elif message["kind"] == "isolation":
                self._isolation_answers[message["id"], message["token"]] = message["is_taken"]
            elif message["kind"] == "suspect":
                job = Job(**{**message["job"], "body": base64.b64decode(message["job"]["body"])})
                self._handed_over.append(job._with_failures(message["failures"]))
            elif message["kind"] == "replaced":
                self._retire(HUNG)
            self._is_isolator |= message["kind"] == "be-isolator"
            self._should_set_schedules |= message["kind"] == "set-schedules"
        if self._should_set_schedules:
            self._should_set_schedules = False
            yield self._set_schedules(core)

    def _send_heartbeat_if_due(self, core: Core) -> None:
        known = core.pool.topology.nodes
        if time.monotonic() >= self._next_heartbeat or len(known) != self._node_count:
            self._next_heartbeat, self._node_count = time.monotonic() + HEARTBEAT, len(known)
            nodes = [[node.id, node.address.host, node.address.port] for node in known]
            self._send("heartbeat", grace=self._functions.grace, nodes=nodes)

    def exit_if_aborted(self) -> None:
        """An orderly exit would wait for the threads and coroutines of jobs that have been given up."""
        if self._requests.channel and self.has_aborted:
            self._requests.channel.flush()
            _child.exit_now(0)

    def _hand_over(self, job: Job) -> Call[Outcome]:
        """Have an isolator run a suspect. If all are busy, the job waits in the server, where it takes no slot."""
        fields = {**asdict(job), "body": base64.b64encode(job.body).decode()}
        self._send("isolate", id=job.id, token=job.token, job=fields, failures=job.failures)
        while (is_taken := self._isolation_answers.pop((job.id, job.token), None)) is None and not self._requests.stop:
            yield "sleep", POLL / 5
        if is_taken:
            return Outcome(is_handed_over=True)
        # The random delay keeps the suspects of one crash from asking at the same moment again.
        delay = _batches.pause(job._turn) * random.uniform(0.2, 1)
        return Outcome(error=Snooze(f"ProcessDied: {_rules.RUN_ALONE}", delay=delay))

    def _await_turn(self, delivery: Delivery) -> Call[bool]:
        """A job that may have killed its last process runs alone, so that it is known to be the cause or not."""
        until = time.monotonic() + LONGEST_WAIT_TO_RUN_ALONE
        if delivery.runs_alone:
            log.warning(
                "job %s of %s runs alone, since its process has died before", delivery.job.id, delivery.job.queue
            )
            with self._lock:
                self._alone.append(delivery)
        while True:
            with self._lock:
                is_next = bool(self._alone) and self._alone[0] is delivery
                # A job whose GETJOB is in flight at a crash is unknown to the supervisor, and would lose an attempt.
                is_quiet = self._running <= self._hung and not self._fetching
                if not self._alone or (is_next and (is_quiet or time.monotonic() > until)):
                    self._running.add(delivery)
                    return True
            if self._requests.stop or self.must_exit:
                self.end_turn(delivery)
                return False
            yield "sleep", POLL

    def _check_hung(self, concurrency: int) -> None:
        now = time.monotonic()
        with self._lock:
            found = [each for each in self._running - self._hung if now > each.deadline + CLEANUP]
            self._hung.update(found)
        for delivery in found:
            job, self.has_aborted = delivery.job, True
            where = delivery.hung_at and f"\n{delivery.hung_at}"
            advice = "" if self.is_supervised else "; only the worker command can stop it, by replacing the process"
            log.error("job %s of %s runs on after its time limit%s%s", job.id, job.queue, advice, where)
            self.end_turn(delivery)
            if self.is_supervised:
                self._has_hung = True
                if self._is_isolator:
                    self._retire(HUNG)
                else:
                    self._send("hung")
        if len(self._hung) < 2 * concurrency or self.is_supervised:
            self._stuck_since = math.inf
        elif self._stuck_since == math.inf:
            self._stuck_since = now
            log.error("the worker is used up by %d jobs that have passed their time limit", len(self._hung))
        elif now > self._stuck_since + self._functions.grace:
            raise WorkerStuck(f"{len(self._hung)} jobs run on after their time limit; restart the process")

    def _warn_of_long_runs(self) -> None:
        """Tasks that hang would otherwise use up the worker without a word."""
        since = time.monotonic() - LONG_RUN
        with self._lock:
            jobs = [each.job for each in self._running if each.started_at < since and each.deadline == math.inf]
        for job in jobs:
            if job.queue in self._functions._rules and job.queue not in self._long_running_queues:
                self._long_running_queues.add(job.queue)
                advice = "If it hangs, it keeps its slot for good: give the task a time_limit"
                log.warning("job %s of %s has run for %g s. %s", job.id, job.queue, LONG_RUN, advice)

    def _retire(self, why: str) -> None:
        with self._lock:
            was_retiring, self.is_retiring = self.is_retiring, True
        if not was_retiring:
            log.info("this process %s, since %s", "is replaced" if self.is_supervised else "stops working", why)
            self._send("retiring")

    def _set_schedules(self, core: Core) -> Call[None]:
        if queues := self._functions._rules.keys() & self._functions._queues():
            yield from _periodic.synchronize(core, self._functions._schedules, queues, lambda: self._requests.stop)
        self._send("schedules-set")

    def _give_back_orphan(self, core: Core, orphan: Message) -> Call[None]:
        """Settle a job of a process that has ended. The token keeps this from affecting a later delivery."""
        error: Exception = ProcessDied(orphan["death"], is_counted=orphan.get("is_suspect", False))
        if "hung_at" in orphan:
            error = JobAborted("time-limit")
        nacks, others = orphan["counters"]
        job = Job(orphan["id"], orphan["queue"], b"", nacks, others, token=orphan["token"])
        try:
            shown = yield from _rules.show(core, job)
            # The process may have settled the job just before it died.
            is_requeued = shown.get("nacks", 0) + shown.get("additional-deliveries", 0) > nacks + others
            if not is_requeued and shown.get("state") not in (b"done", b"acked"):
                attributes = {name: to_text(value) for name, value in to_fields(shown.get("attributes")).items()}
                job = replace(job, body=shown.get("body", b""), attributes=attributes)
                delivery = Delivery(job, self._functions)
                delivery.hung_at = orphan.get("hung_at", "")
                yield from delivery.settle(core, Outcome(error=error), lambda: self._requests.stop)
        except DisqueError as failure:
            log.warning("job %s of a dead process waits for its lease to end: %s", job.id, failure)
        self.settled(job)

    def _report(self, job: Job, **details: object) -> None:
        self._send("job", id=job.id, token=job.token, details=details)

    def _send(self, kind: str, **fields: object) -> None:
        if self._requests.channel:
            self._requests.channel.send(kind, **fields)


def _resident_memory() -> int:
    """Bytes. Without /proc, the most that the process has used."""
    with suppress(OSError), open("/proc/self/statm") as statistics:
        return int(statistics.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    import resource  # Windows lacks it.

    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)
