"""Outcomes and retained jobs."""

import time

from . import pauses
from .frame import Run, Sample, scenario, wait_until
from .memory import LARGE_TABLE_GROWTH


def _wait_for_all(run: Run, waiter_node: int) -> None:
    ids = run.client.add_jobs("q", run.n, "REPLICATE", 1, "KEEP", 600)
    waiter = run.connect(waiter_node)
    with run.measure(run.n, pause_ms=run.n * pauses.MS_PER_AWAITED_JOB):
        waiter.send("WAITJOB", *ids)
        wait_until(lambda: run.total("blocked_clients") == 1, "the waiter")
        run.client.pipeline(("ACKJOB", job) for job in ids)
        rows = waiter.receive()
    run.expect(all(row[1] == b"done" for row in rows), "jobs are not done")


@scenario(n=1000)
def waitjob(run: Run) -> None:
    """WAITJOB on jobs that end one by one."""
    _wait_for_all(run, 0)


@scenario(n=1000, cluster=True)
def waitjob_remote(run: Run) -> None:
    """The same on a node without replicas."""
    _wait_for_all(run, 1)


@scenario(n=1000)
def waitjob_idle(run: Run) -> None:
    """Two seconds of 20 clients that wait for the same open jobs."""
    ids = run.client.add_jobs("q", run.n)
    for _ in range(20):
        run.connect().send("WAITJOB", *ids)
    wait_until(lambda: run.total("blocked_clients") == 20, "the waiters")
    with run.measure(20 * run.n):
        time.sleep(2)


def _search_retained(run: Run) -> Sample:
    """Returns the sample of REPLAY."""
    client, reader = run.client, run.clients[-1]
    client.call("QCONF", "SET", "q", "keep", "1h", "keep-body", "yes")
    for count, kind in [(run.n - 1, "common"), (1, "rare")]:
        client.acknowledge(client.add_jobs("q", count, "REPLICATE", 1, "ATTR", "kind", kind))
    with run.measure(run.n, "QREAD"):
        rows = reader.call("QREAD", "q", "WHERE", "kind = rare")
    run.expect(len(rows) == 1, "wrong rows")
    with run.measure(run.n, "REPLAY") as replaying:
        reader.call("REPLAY", "q", "WHERE", "kind = rare", "INTO", "again")
        wait_until(lambda: reader.call("REPLAY", "q", "STATE")[0][1] != b"running", "the replay")
    run.expect(reader.call("REPLAY", "q", "STATE")[2][1] == b"1", "wrong count")
    return replaying


@scenario(n=100_000)
def retained(run: Run) -> None:
    """QREAD and REPLAY with a filter that only the last retained job passes."""
    _search_retained(run).max_growth = LARGE_TABLE_GROWTH


@scenario(n=20_000, cluster=True)
def retained_remote(run: Run) -> None:
    """The same on a node that retains none of them."""
    _search_retained(run)
