"""Many queues."""

import time

from .frame import Run, scenario, wait_until

FETCHES = 500


def _fill(run: Run) -> None:
    run.client.pipeline(("ADDJOB", f"news.{number}", "x", 0, "REPLICATE", 1) for number in range(run.n))


@scenario(n=10_000)
def pattern(run: Run) -> None:
    """GETJOB FROM PATTERN: fetches, workers that wait, and jobs that wake them."""
    client, fetch = run.client, ("GETJOB", "FROM", "PATTERN", "news.*")
    _fill(run)
    with run.measure(run.n, "first fetch"):
        client.call(*fetch)
    fetches = min(FETCHES, run.n - 1)
    with run.measure(fetches, "fetch"):
        client.pipeline([fetch] * fetches, depth=1)
    while client.call("GETJOB", "NOHANG", "COUNT", 1000, *fetch[1:]):
        pass
    workers = [run.connect() for _ in range(10)]
    for worker in workers:
        worker.send(*fetch)
    wait_until(lambda: run.total("blocked_clients") == len(workers), "the workers")
    with run.measure(len(workers), "idle for 2 s"):
        time.sleep(2)
    with run.measure(len(workers), "wake-up"):
        client.pipeline(("ADDJOB", f"news.new.{number}", "x", 0) for number in range(len(workers)))
        for worker in workers:
            worker.receive()


@scenario(n=10_000, cluster=True)
def scan_global(run: Run) -> None:
    """A full QSCAN GLOBAL."""
    # Paused queues do not offer their jobs, whose messages would be counted too.
    run.client.call("QCONF", "SET", "news.*", "pause", "out")
    _fill(run)
    cursor, seen = b"", 0
    with run.measure(run.n):
        while cursor != b"0":
            cursor, queues, _ = run.client.call("QSCAN", cursor or 0, "COUNT", 100, "GLOBAL")
            seen += len(queues)
    run.expect(seen >= run.n, "queues are missing")


@scenario(n=100_000)
def wildcard(run: Run) -> None:
    """Creating queues, and changing or purging all of them by a prefix."""
    with run.measure(run.n, "create"):
        _fill(run)
    with run.measure(run.n, "QCONF"):
        run.client.call("QCONF", "SET", "news.*", "retry", 60)
        # The change reaches the queues after the reply.
        time.sleep(1)
    with run.measure(run.n, "QPURGE"):
        run.client.call("QPURGE", "news.*")
        run.wait_for_jobs(0)
