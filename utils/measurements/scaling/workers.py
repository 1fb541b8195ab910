"""Workers that wait behind limits and groups."""

import resource
import time

from .frame import Client, Run, scenario, wait_until

REST_SECONDS = 5


def _block_workers(run: Run, queues: list[str]) -> list[Client]:
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    workers = [run.connect() for _ in queues]
    for worker, queue in zip(workers, queues, strict=True):
        worker.send("GETJOB", "FROM", queue)
    wait_until(lambda: run.total("blocked_clients") == len(workers), "the workers")
    return workers


def _rest_behind_limits(run: Run) -> None:
    run.client.call("QCONF", "SET", "slow.*", "rate", "1/h")
    queues = [f"slow.{number}" for number in range(run.n)]
    run.client.pipeline(("ADDJOB", queue, "x", 0, "REPLICATE", 1, "RETRY", 3600) for queue in queues * 2)
    run.client.pipeline(("GETJOB", "FROM", queue) for queue in queues)
    _block_workers(run, queues)
    time.sleep(2 * REST_SECONDS)
    with run.measure(run.n) as sample:
        time.sleep(REST_SECONDS)
    run.expect_cost(sample.cpu_seconds < 0.01 * REST_SECONDS, "over 1 % of a core at rest")


@scenario(n=200)
def throttled(run: Run) -> None:
    """Five seconds of queues at their rate limit, each with a waiting worker."""
    _rest_behind_limits(run)


@scenario(n=200, cluster=True)
def throttled_cluster(run: Run) -> None:
    """The same on three nodes."""
    _rest_behind_limits(run)


@scenario(n=6000, cluster=True)
def blocked_groups(run: Run) -> None:
    """One free group behind groups whose earlier jobs are on another node."""
    here, elsewhere = run.clients[:2]
    for client, delay in [(elsewhere, 3600), (here, 0)]:
        options = ("REPLICATE", 1, "DELAY", delay)
        client.pipeline(("ADDJOB", "q", "blocked", 0, *options, "GROUP", number) for number in range(run.n))
    here.call("ADDJOB", "q", "free", 0, "REPLICATE", 1, "GROUP", "free")
    with run.measure(run.n, "fetch"):
        jobs = here.call("GETJOB", "FROM", "q")
    run.expect(jobs[0][2] == b"free", "a blocked job was delivered")
    _block_workers(run, ["q"])
    with run.measure(run.n, f"idle for {REST_SECONDS} s"):
        time.sleep(REST_SECONDS)


@scenario(n=500)
def disconnects(run: Run) -> None:
    """Waiting workers that all disconnect."""
    workers = _block_workers(run, ["q"] * run.n)
    with run.measure(run.n):
        for worker in workers:
            worker.close()
        wait_until(lambda: run.total("blocked_clients") == 0, "the disconnects")
