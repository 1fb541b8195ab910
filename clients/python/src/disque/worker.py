"""The worker with threads and processes."""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from types import FrameType
from typing import Any

from . import _fork, _handlers
from ._work import FIRST_RENEWAL, WAIT, Functions, GiveUp, TryAgain, log, next_pause, reason
from .client import Disque
from .errors import AccessDenied, Cancelled, DisqueError, NoSuchJob, TooLate, Unsupported
from .jobs import Job

__all__ = ["GiveUp", "TryAgain", "Worker"]

#: What ends a worker in good order.
SIGNALS = (signal.SIGTERM, signal.SIGINT)


class Worker(Functions[Callable[[Job], Any]]):
    """Fetches jobs and hands them to functions.

    >>> worker = Worker("localhost:7711", threads=10)
    >>> @worker.on("emails")
    ... def send(job):
    ...     print(job.text)
    >>> worker.run()

    A function that returns has done its job, and a text or bytes that it returns are the result for whoever waits. If it raises, the job is given back, to be tried again; `TryAgain` and `GiveUp` say
    more. While a function works, the lease of its job is renewed. SIGTERM and SIGINT stop the worker: it fetches nothing more,
    functions have `grace` seconds to end, and what is still under way then is given back.
    """

    def __init__(
        self,
        nodes: str | Iterable[str] = "localhost:7711",
        *,
        threads: int = 10,
        grace: float = 30.0,
        client: Callable[[], Disque] | None = None,
    ) -> None:
        """`client`: makes the client, if it needs more options than `nodes`."""
        super().__init__()
        self.threads = threads
        self.grace = grace
        self._open = client or (lambda: Disque(nodes))
        self._stopping = threading.Event()
        self._hurry = threading.Event()
        #: When to renew the lease of each job that is under way.
        self._held: dict[str, float] = {}
        self._failure: BaseException | None = None
        _fork.reset_in_child(self)

    def _after_fork(self) -> None:
        # Events contain locks, which may have been held at the fork.
        self._stopping = threading.Event()
        self._hurry = threading.Event()
        self._held = {}
        self._failure = None

    def stop(self) -> None:
        """Ends `run`, from any thread; said twice, without waiting for functions."""
        if self._stopping.is_set():
            self._hurry.set()
        self._stopping.set()

    def run(self, processes: int = 1) -> None:
        """Works until it is stopped. With several processes each has all the threads; one that dies is replaced."""
        self._queues()
        if processes > 1:
            supervisor = os.getpid()
            return _supervise(lambda: self._work(supervisor), processes)
        self._work()

    def _work(self, supervisor: int | None = None) -> None:
        if threading.current_thread() is threading.main_thread():
            for number in SIGNALS:
                signal.signal(number, lambda *_: self.stop())
                _fork.reset_signal_in_child(number)
            # Where this is one process of several, they were held back until now.
            signal.pthread_sigmask(signal.SIG_UNBLOCK, SIGNALS)
        with self._open() as disque:
            renewal = threading.Thread(target=self._renew, args=(disque,), name="disque-renewal", daemon=True)
            threads = [
                threading.Thread(target=self._loop, args=(disque,), name=f"disque-{number}", daemon=True)
                for number in range(self.threads)
            ]
            for thread in [renewal, *threads]:
                thread.start()
            log.info("%d threads wait for jobs of %s", self.threads, ", ".join(self.by_queue))
            while not self._stopping.wait(1.0):
                if supervisor is not None and os.getppid() != supervisor:
                    log.error("the process that replaces this one if it dies is gone itself")
                    self.stop()
            # Threads that wait for jobs must have ended, or they would take what is given back.
            until = time.monotonic() + max(self.grace, WAIT + 0.5)
            while any(thread.is_alive() for thread in threads) and time.monotonic() < until:
                if self._hurry.wait(0.02):
                    break
            if held := list(self._held):
                log.warning("%d jobs are given back, since their functions did not end in time", len(held))
                disque.nack(*held)
        if self._failure:
            raise self._failure

    def _loop(self, disque: Disque) -> None:
        queues = self._queues()
        failures = 0
        while not self._stopping.wait(next_pause(failures)):
            try:
                jobs = disque.fetch(*queues, timeout=WAIT)
            except AccessDenied as error:
                # Waiting does not mend this.
                self._failure = error
                return self.stop()
            except DisqueError as error:
                log.warning("no jobs can be fetched: %s", error)
                failures += 1
                continue
            if self._stopping.is_set():
                return self._put_back(disque, jobs)
            for job in jobs:
                self._held[job.id] = time.monotonic() + FIRST_RENEWAL
                try:
                    failures = 0 if self._do(disque, job) else failures + 1
                except DisqueError as error:
                    log.warning("job %s may be delivered again, since its end could not be told: %s", job.id, error)
                finally:
                    self._held.pop(job.id, None)

    def _put_back(self, disque: Disque, jobs: list[Job]) -> None:
        """Queues jobs again that nobody has begun."""
        try:
            disque.enqueue(*(job.id for job in jobs))
        except DisqueError as error:
            log.warning("%d jobs wait for their retry time: %s", len(jobs), error)

    def _do(self, disque: Disque, job: Job) -> bool:
        """Whether the function did it."""
        try:
            with ExitStack() as stack:
                for hook in self._around:
                    stack.enter_context(hook(job))
                result = _handlers.resolve_blocking(self.by_queue[job.queue](job))
        except TryAgain as again:
            disque.nack(job.id, delay=again.delay, reason=str(again) or None, token=job.token)
            return True
        except GiveUp as end:
            log.error("job %s of %s is given up: %s", job.id, job.queue, end)
            try:
                disque.nack(job.id, dead=True, reason=reason(end), token=job.token)
            except Unsupported:
                disque.add(f"{job.queue}.dead", job.body, attributes=job.attributes)
                disque.ack(job.id, token=job.token)
            return True
        except Exception as error:
            log.exception("job %s of %s failed at attempt %d", job.id, job.queue, job.attempt)
            disque.nack(job.id, reason=reason(error), token=job.token)
            return False
        if isinstance(result, (str, bytes)):
            disque.complete(job.id, result, token=job.token)
        else:
            disque.ack(job.id, token=job.token)
        return True

    def _renew(self, disque: Disque) -> None:
        while True:
            time.sleep(0.1)
            now = time.monotonic()
            for id, due in list(self._held.items()):
                if due > now:
                    continue
                pause = 1.0
                try:
                    # Half of the lease is left for tries that fail. A job that is delivered once has none.
                    pause = disque.working(id) / 2 or 3600.0
                except (Cancelled, NoSuchJob, TooLate) as error:
                    log.warning("the lease of job %s is not renewed any more: %s", id, error)
                    pause = 3600.0
                except DisqueError as error:
                    log.warning("the lease of job %s could not be renewed: %s", id, error)
                if id in self._held:
                    self._held[id] = now + pause


def _supervise(work: Callable[[], None], processes: int) -> None:
    """Runs `work` in child processes until a signal comes."""
    children: set[int] = set()
    stopping = False

    def pass_on(number: int, _: FrameType | None) -> None:
        nonlocal stopping
        stopping = True
        for child in children:
            os.kill(child, number)

    for number in SIGNALS:
        signal.signal(number, pass_on)
    while children or not stopping:
        while len(children) < processes and not stopping:
            # A signal that came before the child can handle it would be lost.
            signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
            child = os.fork()
            if child == 0:
                status = 1
                try:
                    work()
                    status = 0
                except BaseException:
                    log.exception("a worker process failed")
                finally:
                    logging_flush()
                    os._exit(status)
            children.add(child)
            signal.pthread_sigmask(signal.SIG_UNBLOCK, SIGNALS)
            if stopping:
                os.kill(child, signal.SIGTERM)
        if not children:
            break
        child, status = os.wait()
        children.discard(child)
        if not stopping:
            log.error("worker process %d ended with status %d and is replaced", child, os.waitstatus_to_exitcode(status))
            time.sleep(1.0)


def logging_flush() -> None:
    """What was logged is written; `os._exit` does not see to it."""
    import logging
    import sys

    logging.shutdown()
    sys.stdout.flush()
    sys.stderr.flush()
