"""The server moves the clients of a node that runs but cannot serve them. `--bound SECONDS` also checks how fast."""

import collections
import json
import re
import time

import pytest
from deployment import ask, connections, unfinished_jobs
from libraries import VARIANTS
from processes import wait_until

JOB_SECONDS = 0.1
JOBS_IN_FIVE_SECONDS = 50


@pytest.mark.parametrize("fault", ["drain", "remove", "cut"])
def test_the_producer_and_an_idle_worker_move(cluster, app, fault, pytestconfig):
    master = cluster.start()
    app.start(master)
    assert cluster.creator_of(app.run_job()) is master
    cluster.hit(master, fault)
    start = time.monotonic()
    # A leaving node accepts jobs, so the producer gets no error there.
    wait_until(lambda: cluster.creator_of(app.add()) is not master, "the producer has moved")
    wait_until(lambda: any(connections(node, "getjob") for node in cluster.others(master)), "the worker has moved")
    app.run_job()
    seconds = time.monotonic() - start
    print(f"work resumed after {seconds:.1f} s")
    assert seconds <= (pytestconfig.getoption("bound") or seconds)


@pytest.mark.parametrize("library", VARIANTS)
def test_a_busy_worker_repeats_only_the_jobs_of_five_seconds_after_a_cut(cluster, app):
    master = cluster.start()
    body = json.dumps({"to": "alice", "seconds": JOB_SECONDS})
    jobs = {ask(master, "ADDJOB", "emails", body, 0, "RETRY", 6).decode() for _ in range(2 * JOBS_IN_FIVE_SECONDS)}
    app.start(master)
    wait_until(app.started, "the worker is busy")
    cluster.hit(master, "cut")
    wait_until(lambda: not any(map(unfinished_jobs, cluster.others(master))), "the majority has ended all jobs")
    runs = collections.Counter(job for job, _ in app.started())
    assert set(runs) == jobs
    print(f"{runs.total() - len(jobs)} runs were repeats")
    assert runs.total() - len(jobs) <= JOBS_IN_FIVE_SECONDS


def test_a_calm_cluster_closes_no_connection(cluster, app):
    def fetches():
        return int(re.search(rb"cmdstat_getjob:calls=(\d+)", ask(master, "INFO", "commandstats"))[1])

    def both_connections():
        return connections(master, "addjob") + wait_until(lambda: connections(master, "getjob"), "the worker waits")

    master = cluster.start()
    app.start(master)
    app.run_job()
    before, fetches_before = both_connections(), fetches()
    wait_until(lambda: fetches() > fetches_before + 6, "GETJOB has timed out six times")
    app.run_job()
    assert len(before) == 2
    assert both_connections() == before
