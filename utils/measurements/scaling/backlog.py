"""Replicated jobs that wait."""

import time

from . import pauses
from .frame import Run, scenario, wait_until

RETRY_SECONDS = 5
REST_SECONDS = 2 * RETRY_SECONDS


@scenario(n=100_000, cluster=True, options=("--appendonly", "yes", "--auto-aof-rewrite-percentage", "0"))
def idle(run: Run) -> None:
    """Two retry periods of a backlog with three replicas, against the same cluster while it was empty."""
    before = run.total("cluster_stats_messages_sent")
    time.sleep(REST_SECONDS)
    usual = run.total("cluster_stats_messages_sent") - before
    for client in run.clients:
        options = ("REPLICATE", 3, "RETRY", RETRY_SECONDS)
        client.pipeline(("ADDJOB", "q", "waiting", 0, *options) for _ in range(run.n // len(run.clients)))
    # Jobs are claimed at the end of their first retry period.
    time.sleep(REST_SECONDS)
    size = run.total("aof_current_size")
    with run.measure(run.n, f"idle for {REST_SECONDS} s") as sample:
        time.sleep(REST_SECONDS)
    run.expect_cost(sample.messages <= 2 * usual, f"more than twice the {usual} messages of the empty cluster")
    run.expect(run.total("aof_current_size") == size, "the AOF grows")


@scenario(n=100_000)
def redrive_beside_backlog(run: Run) -> None:
    """Redrives one dead letter at a time, beside N jobs of another queue."""
    redrives = 50
    run.client.add_jobs("other", run.n)
    run.client.add_jobs("q", 1)
    with run.measure(redrives):
        for _ in range(redrives):
            [[_, job, _]] = run.client.call("GETJOB", "FROM", "q")
            run.client.call("NACK", job, "DEAD")
            run.client.call("ENQUEUE", "IN", "q", "STATE", "dead")


@scenario(n=1000, cluster=True)
def dead_letters(run: Run) -> None:
    """One NACK … DEAD of N jobs."""
    ids = run.client.add_jobs("q", run.n)
    run.client.call("GETJOB", "COUNT", run.n, "FROM", "q")
    with run.measure(run.n, pause_ms=run.n * pauses.MS_PER_REMOVED_JOB):
        run.client.call("NACK", *ids, "DEAD")
        wait_until(lambda: run.client.call("QLEN", "q.dead") == run.n, "the dead letters")
