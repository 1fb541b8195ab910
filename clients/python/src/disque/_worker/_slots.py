"""The threads of a running `Worker`."""

import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, NamedTuple

from .._connection._pool import process_name
from .._connection._protocol import Call, Request
from .._tasks._shared_loop import on_step, visits
from .._tasks._threads import stack_of
from .._work import IDLE_POLL, WAIT, is_at_most_once, run_in_job_context
from ..cancellation import JobAborted, Reason
from ..client import Disque
from ..errors import AccessDenied
from ..jobs import Job
from ._chunk import Chunk
from ._delivery import Delivery, Outcome
from ._fetches import Fetch
from ._loop_watch import LoopWatch
from ._process import WorkerProcess
from ._registry import Functions


class LockedDelivery(Delivery):
    def __init__(self, job: Job, functions: Functions[Any]) -> None:
        super().__init__(job, functions)
        #: Held while the lease is renewed.
        self.lock = threading.Lock()
        self.is_overdue = False

    def enter_thread(self) -> None:
        super().enter_thread()
        self.thread = threading.current_thread()


class LockedChunk(Chunk, LockedDelivery):
    pass


class Finished(NamedTuple):
    delivery: LockedDelivery
    outcome: Outcome
    request: Request


class Slots:
    """Runs the jobs of a thread worker.

    Each slot is a thread that runs one job at a time. Whoever removes a job from `_running` settles it. A free slot
    takes a job that has arrived, or acknowledges the short jobs that have finished, or fetches jobs for all free slots,
    or else waits. So one thread can do a batch of short jobs with two round trips and no thread switch.
    """

    def __init__(
        self,
        disque: Disque,
        functions: Functions[Any],
        invoke: Callable[[Job], Outcome],
        stopping: threading.Event,
        process: WorkerProcess | None = None,
    ) -> None:
        self._disque = disque
        self._core = disque._core
        self._core.pool.name = process_name()
        self._functions = functions
        self._invoke = invoke
        self._stopping = stopping
        self._process = process or WorkerProcess(functions)
        self._loop_watch = LoopWatch(self._process, functions.grace)
        self._lock = threading.Lock()
        self._running: dict[str, LockedDelivery] = {}
        #: Removed from `_running`, while the server has not confirmed the outcome.
        self._settling: set[LockedDelivery] = set()
        self._threads: set[threading.Thread] = set()
        #: Those of `_threads` that fetch jobs. A handler may rename its thread, so the name does not tell.
        self._slots: set[threading.Thread] = set()
        #: Threads whose handlers have passed their time limit and not returned yet.
        self._overdue: set[threading.Thread] = set()
        self._closed = threading.Event()
        #: Free slots wait for it. It guards the following attributes.
        self._free = threading.Condition(threading.Lock())
        self._arrived: deque[LockedDelivery] = deque()
        self._finished: list[Finished] = []
        #: How many slots do each of these.
        self._fetching = self._acknowledging = self._waiting = 0
        self._is_waking = False
        #: Cleared while the worker's loop rests, and set by the next job.
        self._has_jobs = threading.Event()
        self.failure: BaseException | None = None
        threading.Thread(target=self._renew, name="disque-renewal", daemon=True).start()

    def maintain(self, size: int) -> None:
        """Enforce time limits and start missing threads. Up to `size` overdue threads are replaced."""
        now = time.monotonic()
        if visits.by_thread:
            for delivery in self._loop_watch.check({each.thread: each for each in list(self._running.values())}):
                self._abandon(delivery, "shutdown")
        self._process.extend_limits_if_frozen()
        for delivery in list(self._running.values()):
            if delivery.is_running and delivery.deadline <= now and not delivery.is_overdue:
                self._on_time_limit(delivery)
            if self._process.is_hung(delivery):
                self._threads.discard(delivery.thread)
                if not self._process.is_supervised:
                    self._overdue.add(delivery.thread)
        for chore in self._process.poll(self._core, size):
            self._start("disque-chore", partial(self._run_chore, chore))
        self._threads = {thread for thread in self._threads if thread.is_alive()}
        self._overdue = {thread for thread in self._overdue if thread.is_alive()}
        self._slots &= self._threads
        if self._is_fetching():
            self._process.set_capacity(slots := min(size, 2 * size - len(self._overdue)))
            for _ in range(slots - len(self._slots)):
                self._slots.add(self._start("disque-slot", self._serve))
        self._wake_free_slots()

    def rest(self, poll: float) -> None:
        """Wait until `maintain` is due: `poll` seconds, or longer if no job has come since the last call."""
        had_jobs = self._has_jobs.is_set() or self._running or self._process.is_retiring
        had_jobs = had_jobs or self._process.has_parked_jobs
        self._has_jobs.clear()
        if not had_jobs and not self._has_jobs.wait(IDLE_POLL):
            return
        self._stopping.wait(poll)

    def is_idle(self) -> bool:
        return not any(thread.is_alive() for thread in self._threads)

    def announce_shutdown(self) -> None:
        for delivery in list(self._running.values()):
            delivery.job.cancellation.set("shutdown")

    def close(self) -> None:
        """Give back the jobs that are still running."""
        self._stopping.set()
        self._closed.set()
        self._wake_free_slots()
        with self._lock:  # From here on, no slot starts a job.
            running = list(self._running.values())
        for delivery in running:
            if not self._process.leaves_to_supervisor(delivery):
                self._abandon(delivery, "time-limit" if delivery.is_overdue else "shutdown")
        if self._process.has_parked_jobs:
            self._start("disque-give-back", partial(self._run_chore, self._process.put_back_parked(self._core)))
        # A thread may still be fetching or settling. If its node does not answer, the job's lease runs out.
        until = time.monotonic() + WAIT + 2 * self._core.pool.reply_timeout
        with self._functions._closing():
            for thread in self._threads:
                thread.join(max(0, until - time.monotonic()))
        for delivery in self._settling.copy():
            delivery.warn_unrecorded()

    def _is_fetching(self) -> bool:
        return not (self._stopping.is_set() or self._process.is_retiring)

    def _start(self, name: str, target: Callable[[], None]) -> threading.Thread:
        thread = threading.Thread(target=target, name=name, daemon=True)
        thread.start()
        self._threads.add(thread)
        return thread

    def _run_chore(self, chore: Call[None]) -> None:
        try:
            self._disque._run(chore)
        except Exception as error:
            self.failure = error
            self._stopping.set()

    def _on_time_limit(self, delivery: LockedDelivery) -> None:
        """The job keeps its lease until its code has stopped, if need be with the process."""
        delivery.is_overdue = True
        delivery.hung_at = stack_of(delivery.thread)
        delivery.job.cancellation.set("time-limit")

    def _abandon(self, delivery: LockedDelivery, reason: Reason) -> None:
        """A thread cannot be killed, so it is left to its handler."""
        if self._remove(delivery):
            delivery.job.cancellation.set(reason)
            self._process.has_aborted = True
            self._threads.discard(delivery.thread)
            self._overdue.add(delivery.thread)
            self._start("disque-give-back", lambda: self._settle(delivery, Outcome(error=JobAborted(reason))))

    def _remove(self, delivery: LockedDelivery) -> bool:
        with self._lock:
            return self._running.get(delivery.name) is delivery and bool(self._running.pop(delivery.name))

    def _settle(self, delivery: LockedDelivery, outcome: Outcome) -> None:
        self._settling.add(delivery)
        with delivery.lock:
            self._disque._run(delivery.settle(self._core, outcome, self._closed.is_set))
        outcome.discard_error()
        self._settling.discard(delivery)
        self._process.settled(delivery)

    def _wake_free_slots(self) -> None:
        with self._free:
            if self._is_fetching():
                self._pass_on_work()
            else:
                self._free.notify_all()

    def _serve(self) -> None:
        while (delivery := self._next_job()) and run_in_job_context(self._handle, delivery):
            pass

    def _next_job(self) -> LockedDelivery | None:
        """Return `None` once no more jobs will come."""
        with self._free:
            while not self._arrived:
                if self._may_acknowledge():
                    self._acknowledge_finished()
                elif chunk := self._process.due_chunk(LockedChunk, is_ending=not self._is_fetching()):
                    self._arrived.append(chunk)
                elif self._is_fetching() and (fetch := self._process.begin_fetch()):
                    self._fetch(fetch)
                elif self._is_fetching() and isinstance(call := self._process.waiting_call(), LockedChunk):
                    self._arrived.append(call)
                elif self._is_fetching() or self._fetching:
                    self._waiting += 1
                    self._free.wait(self._process.until_chunk_is_due())
                    self._waiting, self._is_waking = self._waiting - 1, False
                else:
                    self._free.notify_all()
                    return None
            delivery = self._arrived.popleft()
            self._pass_on_work()
            return delivery

    def _may_acknowledge(self) -> bool:
        return bool(self._finished) and self._acknowledging < self._core.pool.connections

    def _pass_on_work(self) -> None:
        """Wake one slot if there is more to do, which then wakes the next. The caller holds `_free`."""
        can_wake = self._waiting and not self._is_waking
        if can_wake and (self._arrived or self._may_acknowledge() or self._process.has_use_for_slot()):
            self._is_waking = True
            self._free.notify()

    @contextmanager
    def _unlocked(self) -> Iterator[None]:
        """Release `_free` while this slot waits for the server."""
        self._pass_on_work()
        self._free.release()
        try:
            yield
        finally:
            self._free.acquire()

    def _fetch(self, fetch: Fetch) -> None:
        self._fetching += 1
        try:
            with self._unlocked():
                deliveries = self._disque._run(self._process.fetch(self._core, fetch, LockedDelivery))
            self._arrived.extend(deliveries)
        except AccessDenied as error:
            self.failure = error
            self._stopping.set()
        finally:
            self._fetching -= 1

    def _acknowledge_finished(self) -> None:
        """Send the acknowledgements in one round trip. One that fails takes the usual way, which handles all errors."""
        batch, self._finished = self._finished, []
        self._acknowledging += 1
        try:
            with self._unlocked():
                self._disque._run(self._core.pool.exchange([each.request for each in batch]))
        finally:
            self._acknowledging -= 1
        for delivery, _, request in batch:
            if not request.error:
                delivery.settled_as = "succeeded"
                self._settling.discard(delivery)
                self._process.settled(delivery)
        for delivery, outcome, request in batch:
            if request.error:
                with self._unlocked():
                    self._settle(delivery, outcome)

    def _handle(self, delivery: LockedDelivery) -> bool:
        """Return whether this thread is still a slot."""
        job = delivery.job
        delivery.enter_thread()
        if not self._has_jobs.is_set():
            self._has_jobs.set()
        with self._lock:
            if running := self._running.get(delivery.name):
                self._process.merge(running, delivery)
                return True
            # A job that cannot be given back, or has waited for its chunk, gets the rest of the grace period.
            gets_grace = is_at_most_once(job) or (isinstance(delivery, Chunk) and delivery.was_parked)
            if not (self._closed if gets_grace else self._stopping).is_set():
                running = self._running[delivery.name] = delivery
        if running is None:
            self._disque._run(delivery.put_back(self._core))
            self._process.settled(delivery)
            return True
        outcome = self._disque._run(self._process.prepare(self._core, delivery)) or self._run(delivery)
        if not self._remove(delivery):
            return False
        if not delivery.is_overdue and (successor := self._process.next_call(delivery)):
            with self._free:
                self._arrived.append(successor)
                self._pass_on_work()
        if request := delivery.plain_acknowledgement(self._core, outcome):
            self._settling.add(delivery)
            with self._free:
                self._finished.append(Finished(delivery, outcome, request))
        else:
            self._settle(delivery, outcome)
        # A hung thread has been replaced.
        return delivery.thread in self._slots or not delivery.is_overdue

    def _run(self, delivery: LockedDelivery) -> Outcome:
        on_step.set(lambda is_running: self._process.reporter.set_on_loop(delivery if is_running else None))
        # The worker may have closed, and given the job back, while it was being prepared.
        outcome = Outcome(error=JobAborted("shutdown")) if self._closed.is_set() else self._invoke(delivery.job)
        if delivery.is_overdue:
            outcome.discard_error()
            self._disque._run(self._process.await_background(delivery))
        self._process.release(delivery)
        return Outcome(error=JobAborted("time-limit")) if delivery.is_overdue else delivery.unless_cut_short(outcome)

    def _renew(self) -> None:
        while not self._closed.wait(0.1 if self._running else IDLE_POLL):
            for delivery in list(self._running.values()):
                if delivery.due <= time.monotonic():
                    with delivery.lock:
                        if self._running.get(delivery.name) is delivery:
                            self._disque._run(delivery.renew(self._core))
