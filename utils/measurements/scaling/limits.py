"""Many queues with a rate limit, on three nodes."""

import contextlib
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from threading import Event

from . import pauses
from .frame import Client, Run, scenario, wait_until

BACKLOG = 10
IDLE_SECONDS = 5
MAX_MESSAGES_PER_SECOND = 300
MAX_MESSAGES_PER_FIRST_JOB = 20
PATTERN = ("PATTERN", "api.*")


def _fill(run: Run) -> None:
    """Gives each queue a backlog at one of the nodes, and a rate that allows only its first job."""
    run.client.call("QCONF", "SET", "api.*", "rate", "1/h")
    read_rate = ("QCONF", "GET", "api.0", "rate")
    wait_until(lambda: all(b"1/h" in client.call(*read_rate)[0] for client in run.clients), "the policy")
    batch = ("REPLICATE", "1", "BODIES", *["x"] * BACKLOG)
    for node, client in enumerate(run.clients):
        numbers = range(node, run.n, len(run.clients))
        client.pipeline(("ADDJOBS", f"api.{number}", 0, *batch) for number in numbers)


@contextlib.contextmanager
def _workers(run: Run, queues: Sequence[str]) -> Iterator[list[bytes]]:
    """Runs a worker at each of two nodes, and yields the growing list of the jobs that they have finished."""
    finished: list[bytes] = []
    stop = Event()

    def work(client: Client) -> None:
        while not stop.is_set():
            for _, job, _ in client.call("GETJOB", "TIMEOUT", 500, "FROM", *queues) or []:
                client.call("ACKJOB", job)
                finished.append(job)

    with ThreadPoolExecutor() as pool:
        workers = [pool.submit(work, run.connect(node)) for node in (0, 1)]
        try:
            yield finished
        finally:
            stop.set()
        for worker in workers:
            worker.result()


def _wait_for_first_jobs(run: Run, finished: list[bytes]) -> None:
    """Times out only if a thousand jobs take too long, since a busy machine needs minutes for all of them."""

    def wait_for(count: int) -> None:
        wait_until(lambda: len(finished) >= count, f"the first jobs of {count:,} queues")

    for count in [*range(1000, run.n, 1000), run.n]:
        wait_for(count)


def _measure_held_queues(run: Run, queues: Sequence[str]) -> None:
    _fill(run)
    with _workers(run, queues) as finished:
        _wait_for_first_jobs(run, finished)
        # The acknowledgements and the first repetitions of reports are still under way.
        time.sleep(IDLE_SECONDS)
        with run.measure(run.n, f"idle for {IDLE_SECONDS} s") as sample:
            time.sleep(IDLE_SECONDS)
    run.expect_cost(
        sample.messages <= MAX_MESSAGES_PER_SECOND * IDLE_SECONDS, f"over {MAX_MESSAGES_PER_SECOND} messages a second"
    )
    run.expect(len(finished) == run.n, "a rate is exceeded")


@scenario(n=3_000, cluster=True)
def held(run: Run) -> None:
    """Workers that wait by a pattern while the rates hold all queues back."""
    _measure_held_queues(run, PATTERN)


@scenario(n=100, cluster=True)
def held_and_named(run: Run) -> None:
    """The same for workers that name every queue."""
    _measure_held_queues(run, [f"api.{number}" for number in range(run.n)])


@scenario(n=1_000, cluster=True)
def first_jobs(run: Run) -> None:
    """Workers that take the first job of each queue by a pattern."""
    _fill(run)
    with run.measure(run.n, pause_ms=pauses.LONG_MS) as sample, _workers(run, PATTERN) as finished:
        _wait_for_first_jobs(run, finished)
    run.expect_cost(
        sample.messages <= MAX_MESSAGES_PER_FIRST_JOB * run.n, f"over {MAX_MESSAGES_PER_FIRST_JOB} messages per job"
    )
