"""A running worker's process, with threads or asyncio: which jobs may start in it, and when it must be replaced."""

import base64
import math
import random
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import asdict
from functools import partial
from typing import Any

from .._connection._protocol import Call
from .._core import Core
from .._nodes import Node
from .._tasks import _rules
from .._work import CLEANUP, IDLE_POLL, POLL, WAIT, Snooze, _current_job, log, next_pause, snooze_pause
from ..cancellation import JobAborted
from ..errors import AccessDenied, DisqueError, WorkerStuck
from ..jobs import Job
from . import _background, _child, _entries, _orphans, _procfs
from ._child import Isolation, Message, StopRequests
from ._chunk import Chunk
from ._declarations import Declarations
from ._delivery import Delivery, Outcome
from ._fetches import Fetch, Fetches
from ._gathering import Gatherer, renew
from ._job_table import Key, Record
from ._member import Member
from ._orphans import Orphan
from ._registry import Functions
from ._reporter import Reporter
from ._together import together

FETCH_WARNING_INTERVAL = 10.0
#: The fewest seconds for which a fetch blocks, however soon a chunk is due.
SHORTEST_FETCH = 0.005
#: Without an isolator, the seconds that a job which is to run alone waits for the others. Then it runs beside them.
LONGEST_WAIT_TO_RUN_ALONE = 300.0
#: Seconds after which a task without a time limit is logged, once for each queue.
LONG_RUN = 300.0
#: So many seconds between two polls show that the process was frozen.
FROZEN_GAP = 2 * IDLE_POLL
HUNG = "only that stops a job that has passed its time limit"


class WorkerProcess:
    def __init__(self, functions: Functions[Any], requests: StopRequests | None = None) -> None:
        self._functions = functions
        self._requests = requests or StopRequests()
        self.is_supervised = self._requests.is_supervised
        self.reporter = Reporter(self._requests)
        self._lock = threading.Lock()
        self._fetches = Fetches(functions)
        self._fetched = self._fetch_failures = 0
        self._gatherer = Gatherer(self._may_chunks_wait, self.reporter.remove)
        #: Set once the slots fetch no more.
        self._is_ending = False
        #: The chunks in whose slots further calls may wait.
        self._with_later_calls: list[Chunk] = []
        #: The jobs whose code is running, and those of them that have outlasted their time limit and `CLEANUP`.
        self._running: set[Delivery] = set()
        self._hung: set[Delivery] = set()
        #: The jobs that run alone, in the order of their turns.
        self._alone: list[Delivery] = []
        #: It fetches no more jobs, and exits when those that are not hung have ended.
        self.is_retiring = False
        #: Why it has asked to be replaced, and whether it fetches nothing until the supervisor answers.
        self._why_replaced: str | None = None
        self._is_paused = False
        #: `max_tasks` and `max_memory` apply, unless the supervisor has no room for another retiring process.
        self._has_limits = True
        #: It fetches nothing, and runs the suspects that the supervisor hands over, one at a time.
        self._is_isolator = False
        self._handed_over: list[Job] = []
        self._isolation_answers: dict[Key, Isolation] = {}
        #: A job was given up while its code, or a thread that the code has started, may still be running.
        self.has_aborted = False
        self._stuck_since = math.inf
        self._long_running_queues: set[str] = set()
        self._polled_at = self._released_at = time.monotonic()
        self._next_fetch = self._next_fetch_warning = self._fetch_ended_at = 0.0
        self._declarations = Declarations(functions, is_start=not self.is_supervised)
        if self.is_supervised:
            _background.record_subprocesses()

    def set_capacity(self, slots: int, threads: int | None = None) -> None:
        """How many jobs may run at once, and how many of them may be plain functions in an asyncio worker."""
        self._fetches.slots, self._fetches.threads, self._gatherer.slots = slots, threads, slots

    def has_use_for_slot(self) -> bool:
        with self._lock:
            return bool(self._plan_fetch() or self._chunk_to_relieve() or self._due_key())

    @property
    def has_parked_jobs(self) -> bool:
        return bool(self._gatherer.parked)

    def until_chunk_is_due(self) -> float | None:
        """The seconds after which to call `due_chunk` again, if jobs are parked. Due ones are waiting for a slot."""
        if not self._gatherer.parked:
            return None
        left = self._gatherer.next_due - time.monotonic()
        return min(left, WAIT) if left > 0 else POLL

    def due_chunk[C: Chunk](self, kind: type[C], *, is_ending: bool) -> C | None:
        """Parked jobs that are due, if there is a free slot for them. Call this before `begin_fetch`."""
        self._is_ending |= is_ending
        if not self._gatherer.parked:
            return None
        with self._lock:
            if not ((key := self._due_key()) and (gathering := self._gatherer.resume(key))):
                return None
            chunk = kind(gathering.first, self._functions).hold(self._gatherer, gathering)
            chunk.was_parked = True
            self._fetches.occupy(chunk)
            return chunk

    def put_back_parked(self, core: Core) -> Call[None]:
        """Call this when the worker closes."""
        self._is_ending = True
        return self._gatherer.put_back_parked(core)

    def begin_fetch(self) -> Fetch | None:
        """Return a fetch if one is to be sent now. Run `fetch` with it."""
        with self._lock:
            if fetch := self._plan_fetch():
                fetch.jobs = [self._handed_over.pop()] if self._is_isolator else []
                self._fetches.begin(fetch)
            return fetch

    def fetch[D: Delivery](self, core: Core, fetch: Fetch, kind: type[D]) -> Call[list[D]]:
        """Call `settled` for each delivery when it is no longer held. The jobs of chunks come from `due_chunk`.

        Raises `AccessDenied`.
        """
        jobs, wait = None, max(self.until_chunk_is_due() or WAIT, SHORTEST_FETCH)
        try:
            # A job gets the lease and the cost that are declared when it is delivered.
            if not fetch.jobs and (self._fetch_failures or not self._fetch_ended_at):
                yield from self._declarations.declare_options(core)
            jobs = fetch.jobs or (yield from _entries.fetch(core, fetch.entries, fetch.count, wait))
        except AccessDenied as error:
            if "access a key" not in str(error):
                raise
            rules = " ".join(f"~{entry.name}" for entry in fetch.entries)
            raise AccessDenied(f"{error}: the worker's ACL user needs {rules}", error.code) from None
        except DisqueError as error:
            if time.monotonic() >= self._next_fetch_warning:
                self._next_fetch_warning = time.monotonic() + FETCH_WARNING_INTERVAL
                log.warning("no jobs can be fetched: %s", error)
        finally:
            singles, members = self._sort_out(jobs or [], fetch)
            deliveries = [self._accept(kind(job, self._functions), fetch) for job in singles]
            late = self._gatherer.park(members, lambda: self._is_ending or self._requests.stop) if members else []
            self._end_fetch(fetch, list(deliveries), len(jobs or ()), has_failed=jobs is None)
        if late:
            yield from self._gatherer.put_back(core, late)
        return deliveries

    def next_call[D: Delivery](self, delivery: D) -> D | None:
        """The delivery that takes over the slot, if this is a chunk whose jobs need another call."""
        if not (isinstance(delivery, Chunk) and (successor := delivery.next_call())):
            return None
        with self._lock:
            self._fetches.pass_on(delivery, successor)
        return successor

    def waiting_call(self) -> Chunk | None:
        """A later call of a chunk, if there is a free slot for it. Begin the fetches first, or other tasks starve."""
        with self._lock:
            if (chunk := self._chunk_to_relieve()) and (call := chunk.waiting_call()):
                self._fetches.occupy(call)
                return call
            return None

    def merge(self, running: Delivery, again: Delivery) -> None:
        """A job that this process holds was delivered to it again."""
        running.redelivered(again.job)
        self.reporter.update(running)
        self.settled(again)

    def prepare(self, core: Core, delivery: Delivery) -> Call[Outcome | None]:
        """Wait until the job's code may run, and call `release` when it has. Or return an outcome instead."""
        # The process may end before its next poll, and its successor needs the nodes that it has discovered.
        self.reporter.report_nodes(core.pool.topology)
        if outcome := (yield from delivery.inspect(core)):
            return outcome
        if isinstance(delivery, Chunk) and delivery.has_waiting_call:
            with self._lock:
                self._with_later_calls.append(delivery)
        if self._is_isolator:
            delivery.runs_alone = delivery.is_suspect = True
        elif delivery.runs_alone and self.is_supervised and (outcome := (yield from self._hand_over(delivery))):
            return outcome
        if not (yield from self._await_turn(core, delivery)):
            return Outcome(error=JobAborted("shutdown"))
        self.reporter.update(delivery)
        return None

    def record_executor_call(self, call: Future[Any]) -> None:
        job = _current_job.get(None)
        for delivery in self._running.copy():
            if delivery.job is job:
                delivery.executor_calls.add(call)
                call.add_done_callback(delivery.executor_calls.discard)

    def await_background(self, delivery: Delivery) -> Call[None]:
        """After a time limit, the job runs on as long as the work that it may have started. So it may hang."""
        is_own = partial(_background.may_belong_to, delivery.job.id)
        pids = _procfs.group_members_since(delivery.started_at) if self.is_supervised else []
        while (pids := list(filter(is_own, pids))) or delivery.executor_calls:
            yield "sleep", IDLE_POLL

    def release(self, delivery: Delivery) -> None:
        """The job's code has stopped running."""
        with self._lock:
            self._running.discard(delivery)
            self._hung.discard(delivery)
        delivery.is_running, self._released_at = False, time.monotonic()
        self.reporter.update(delivery)
        self._end_turn(delivery)
        if (limit := self._functions.max_memory) and self._has_limits and (used := _procfs.resident_memory()) > limit:
            self._ask_for_replacement(f"it uses {used >> 20} MB", pause=True)

    def settled(self, delivery: Delivery) -> None:
        self.reporter.remove(delivery)
        with self._lock:
            self._fetches.release(delivery)

    def replace(self, why: str) -> None:
        self._ask_for_replacement(why, pause=False)

    def is_hung(self, delivery: Delivery) -> bool:
        return delivery in self._hung

    def leaves_to_supervisor(self, delivery: Delivery) -> bool:
        """A hung job is given back after this process has ended, so that its next attempt does not run beside it."""
        is_replaced = self.is_retiring and not (self._requests.is_signalled or self._requests.has_lost_supervisor)
        return self.is_supervised and is_replaced and self.is_hung(delivery)

    def poll(self, core: Core, concurrency: int) -> Iterator[Call[None]]:
        """Call this every `POLL` seconds, or `IDLE_POLL` without jobs, and run in the background what it yields."""
        self.extend_limits_if_frozen()
        self.reporter.beat(self._polled_at, core.pool.topology, self._functions.grace, self._functions._partitioned)
        for delivery in self._find_hung():
            yield self._functions._report_to_hooks(delivery.job, JobAborted("time-limit"))
        if self._gatherer.parked and (claimed := self._gatherer.claim_parked()):
            yield renew(core, claimed)
        self._check_stuck(concurrency)
        self._warn_of_long_runs()
        self._report_activity()
        for message in self.reporter.receive():
            if message["kind"] == "orphans":
                orphans = [Orphan(Record(*record), *details) for record, *details in message["orphans"]]
                for group in _orphans.group(orphans, self._functions):
                    yield self._give_back_together(core, group)
            else:
                self._on_message(core, message)
        if not (self._requests.stop or self.is_retiring or self._is_isolator) and self._declarations.begin_if_due():
            yield self._declare(core)

    def extend_limits_if_frozen(self) -> None:
        """Time in which another job has frozen the process counts against no limit. Call this before enforcing one."""
        since, self._polled_at = self._polled_at, time.monotonic()
        if self._polled_at < since + FROZEN_GAP:
            return
        with self._lock:
            running = list(self._running - self._hung)
        if len(running) > 1 or self._released_at > since:
            for delivery in running:
                delivery.extend_limit(since, self._polled_at)
                self.reporter.update(delivery)

    def finish(self) -> None:
        """Exit if jobs have been given up, since an orderly exit would wait for their threads and coroutines."""
        self.reporter.report_attempts()
        if self.is_supervised and self.has_aborted:
            _child.end_group_if_orphaned(self._requests)
            _child.exit_now(0)

    def _plan_fetch(self) -> Fetch | None:
        if not self._may_fetch() or self._due_key():
            return None
        if self._is_isolator:
            return self._fetches.plan(1) if self._handed_over and not self._fetches.open else None
        return self._fetches.plan(self._quota())

    def _chunk_to_relieve(self) -> Chunk | None:
        if not self._with_later_calls:
            return None
        chunks = self._with_later_calls = [each for each in self._with_later_calls if each.has_waiting_call]
        return next((each for each in chunks if not self._alone and self._fetches.has_room(each.job._task_queue)), None)

    def _due_key(self) -> tuple[str, int] | None:
        return self._gatherer.find_due(self._fetches.has_room) if self._gatherer.parked and not self._alone else None

    def _may_chunks_wait(self) -> bool:
        is_ending = self._is_ending or self._requests.stop or self.is_retiring
        return not (is_ending or self._is_paused or self._is_isolator or self._alone)

    def _may_fetch(self) -> bool:
        return not (self._alone or self.is_retiring or self._is_paused or time.monotonic() < self._next_fetch)

    def _quota(self) -> float:
        """How many more jobs `max_tasks` lets it ask for."""
        max_tasks = self._has_limits and self._functions.max_tasks
        return max_tasks - self._fetched - self._fetches.expected_jobs if max_tasks else math.inf

    def _sort_out(self, jobs: list[Job], fetch: Fetch) -> tuple[list[Job], list[Member]]:
        """Accept the jobs of chunked tasks. Return the other jobs, and those."""
        if not self._functions._chunking:
            return jobs, []
        singles, members = [], []
        for job in jobs:
            if self._functions._with_task(job)._task_queue not in self._functions._chunking:
                singles.append(job)
                continue
            member = self._accept(Member(job, self._functions), fetch)
            with self._gatherer.lock:
                held = self._gatherer.held.get(job.id)
                if not held or held.is_lost:
                    held = self._gatherer.held[job.id] = member
            if held is member:
                members.append(member)
            else:
                self.merge(held, member)
        return singles, members

    def _accept[D: Delivery](self, delivery: D, fetch: Fetch) -> D:
        self.reporter.add(delivery)
        delivery.may_have_expired = delivery.fetched_at > fetch.began_at + WAIT + IDLE_POLL
        if fetch.jobs:
            self.reporter.send("received", key=delivery.key)
        return delivery

    def _end_fetch(self, fetch: Fetch, deliveries: list[Delivery], jobs: int, *, has_failed: bool) -> None:
        self.reporter.report_connection(is_connected=not has_failed)
        with self._lock:
            self._fetches.end(fetch, deliveries, jobs)
            self._fetched += jobs
            self._fetch_failures = self._fetch_failures + 1 if has_failed else 0
            self._fetch_ended_at = time.monotonic()
            self._next_fetch = self._fetch_ended_at + next_pause(self._fetch_failures)
        self._check_max_tasks(jobs)

    def _check_max_tasks(self, new_jobs: int) -> None:
        if new_jobs and self._has_limits and self._fetched >= (self._functions.max_tasks or math.inf):
            self._ask_for_replacement(f"it has fetched {self._fetched} jobs", pause=True)

    def _on_message(self, core: Core, message: Message) -> None:
        match message["kind"]:
            case "nodes" if not (topology := core.pool.topology).nodes:
                topology.nodes = [Node(id, topology.seeds[0].at(host, port), 1) for id, host, port in message["nodes"]]
            case "isolation":
                self._isolation_answers[tuple(message["key"])] = message["answer"]
            case "be-isolator":
                self._is_isolator = True
            case "suspect":
                job = Job(**{**message["job"], "body": base64.b64decode(message["job"]["body"])})
                self._handed_over.append(job._with_failures(message["failures"])._with_task_format(message["format"]))
            case "retire":
                self._retire(self._why_replaced or "it was frozen")
            case "keep-working":
                self._has_limits = self._is_paused = False
            case "set-schedules":
                self._declarations.is_start = True

    def _hand_over(self, delivery: Delivery) -> Call[Outcome | None]:
        """Have an isolator run a suspect. If all are busy, the job waits in the server, where it takes no slot."""
        job, key = delivery.latest, delivery.key
        fields = {**asdict(job), "body": base64.b64encode(job.body).decode()}
        self.reporter.send("isolate", key=key, job=fields, failures=job.failures, format=job._task_format)
        while (answer := self._isolation_answers.pop(key, None)) is None and not self._requests.stop:
            yield "sleep", POLL / 5
        if answer == "in-place":
            return None
        if answer == "taken":
            for member in delivery.members:
                member.handed_over = key
            return Outcome(is_elsewhere=True)
        # The random delay keeps the suspects of one crash from asking at the same moment again.
        delay = snooze_pause(job) * random.uniform(0.2, 1)
        return Outcome(error=Snooze(f"ProcessDied: {_rules.RUN_ALONE}", delay=delay))

    def _await_turn(self, core: Core, delivery: Delivery) -> Call[bool]:
        """A job that may have killed its last process runs alone, so that it is known to be the cause or not."""
        until = time.monotonic() + LONGEST_WAIT_TO_RUN_ALONE
        if delivery.runs_alone:
            log.warning(
                "job %s of %s runs alone, since its process has died before", delivery.job.id, delivery.job.queue
            )
            with self._lock:
                self._alone.append(delivery)
            yield from self._gatherer.put_back_parked(core)
        while True:
            with self._lock:
                if not self._alone or (self._alone[0] is delivery and (self._is_quiet() or time.monotonic() > until)):
                    self._running.add(delivery)
                    break
            if self._requests.stop:
                self._end_turn(delivery)
                return False
            yield "sleep", POLL
        delivery.start()
        return True

    def _is_quiet(self) -> bool:
        # A job whose GETJOB is in flight at a crash is unknown to the supervisor, and would lose an attempt.
        return self._running <= self._hung and not self._fetches.open

    def _end_turn(self, delivery: Delivery) -> None:
        """Let other jobs start again, if this one ran alone."""
        if delivery.runs_alone:
            with self._lock, suppress(ValueError):
                self._alone.remove(delivery)

    def _find_hung(self) -> list[Delivery]:
        now = time.monotonic()
        with self._lock:
            found = [each for each in self._running - self._hung if now > each.deadline + CLEANUP]
            self._hung.update(found)
            for delivery in found:
                self._fetches.release(delivery)
        for delivery in found:
            job, self.has_aborted = delivery.job, True
            where = delivery.hung_at and f"\n{delivery.hung_at}"
            advice = "" if self.is_supervised else "; only the worker command can stop it, by replacing the process"
            log.error("job %s of %s runs on after its time limit%s%s", job.id, job.queue, advice, where)
            self._end_turn(delivery)
            if self.is_supervised:
                for member in delivery.members:
                    self.reporter.send("hung", key=member.key, hung_at=delivery.hung_at)
                self._ask_for_replacement(HUNG, pause=False)
        return found

    def _check_stuck(self, concurrency: int) -> None:
        if len(self._hung) < 2 * concurrency or self.is_supervised:
            self._stuck_since = math.inf
        elif self._stuck_since == math.inf:
            self._stuck_since = time.monotonic()
            log.error("the worker is used up by %d jobs that have passed their time limit", len(self._hung))
        elif time.monotonic() > self._stuck_since + self._functions.grace:
            raise WorkerStuck(f"{len(self._hung)} jobs run on after their time limit; restart the process")

    def _warn_of_long_runs(self) -> None:
        """Tasks that hang would otherwise use up the worker without a word."""
        since = time.monotonic() - LONG_RUN
        with self._lock:
            jobs = [each.job for each in self._running if each.started_at < since and each.deadline == math.inf]
        for job in jobs:
            if job._task_queue in self._functions._rules and job._task_queue not in self._long_running_queues:
                self._long_running_queues.add(job._task_queue)
                advice = "If it hangs, it keeps its slot for good: give the task a time_limit"
                log.warning("job %s of %s has run for %g s. %s", job.id, job.queue, LONG_RUN, advice)

    def _report_activity(self) -> None:
        with self._lock:
            progress = [member.job._progress_at for each in self._running for member in each.members]
        self.reporter.report_activity(max(self._fetch_ended_at, self._released_at, *progress))

    def _ask_for_replacement(self, why: str, *, pause: bool) -> None:
        """The supervisor answers with `retire` or `keep-working`. Without `pause`, fetching goes on meanwhile."""
        with self._lock:
            if self.is_retiring or self._is_paused or (self._why_replaced and not pause):
                return
            self._why_replaced, self._is_paused = self._why_replaced or why, pause
        self.reporter.send("needs-replacement", is_paused=pause)
        if self._is_isolator or not self.is_supervised:
            self._retire(why)

    def _retire(self, why: str) -> None:
        self.is_retiring = True
        log.info("this process %s, since %s", "is replaced" if self.is_supervised else "stops working", why)

    def _declare(self, core: Core) -> Call[None]:
        if (yield from self._declarations.round(core)):
            self.reporter.send("schedules-set")

    def _give_back_together(self, core: Core, orphans: list[Orphan]) -> Call[None]:
        if is_logged := len(orphans) > 1:
            first = orphans[0]
            log.warning("%d jobs of %s were interrupted: %s", len(orphans), first.record.queue, first.error)
        yield from together(core, [self._give_back(core, orphan, is_logged=is_logged) for orphan in orphans])

    def _give_back(self, core: Core, orphan: Orphan, *, is_logged: bool) -> Call[None]:
        delivery = yield from _orphans.give_back(
            core, orphan, self._functions, lambda: self._requests.stop, is_logged=is_logged
        )
        self.reporter.send("given-back", key=orphan.record.key)
        if delivery:
            self.settled(delivery)
            if orphan.record.is_running and not orphan.have_hooks_seen:
                yield from self._functions._report_to_hooks(delivery.job, orphan.error)
