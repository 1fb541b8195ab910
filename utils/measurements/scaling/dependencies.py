"""Jobs that wait for other jobs with AFTER."""

import statistics
import time

from . import pauses
from .frame import Client, Run, ScenarioError, scenario, wait_until

DIAMONDS = 20
POLLS = 1000
# The costs of ends that another node confirms one by one, because it is behind (docs/performance.md, "Pauses").
LAGGING_GROWTH = 3
LAGGING_MESSAGES_PER_END = 20


def _add_after(client: Client, queue: str, *members: bytes) -> bytes:
    job: bytes = client.call("ADDJOB", queue, "x", 0, "AFTER", len(members), *members)
    return job


def _wait_for_length(run: Run, queue: str, length: int) -> None:
    wait_until(lambda: sum(client.call("QLEN", queue) for client in run.clients) == length, f"the jobs of {queue}")


def _finish_diamond(run: Run) -> float:
    """Runs four jobs across the nodes. Returns the longest time from a job's end to the delivery of the next."""
    first, second, third = run.clients
    top = first.call("ADDJOB", "top", "x", 0)
    left, right = _add_after(second, "left", top), _add_after(third, "right", top)
    bottom = _add_after(first, "bottom", left, right)
    longest = 0.0
    for ended, queue in [(top, "left"), (left, "right"), (right, "bottom")]:
        began = time.monotonic()
        first.call("ACKJOB", ended)
        second.call("GETJOB", "FROM", queue)
        longest = max(longest, time.monotonic() - began)
    second.call("ACKJOB", bottom)
    return longest


@scenario(n=10_000, cluster=True)
def many_waiting(run: Run) -> None:
    """N jobs wait for a member each: adding them, two idle seconds, and other jobs beside them."""
    members = run.client.add_jobs("members", run.n)
    with run.measure(run.n, "add"):
        for start in range(0, run.n, 1000):
            batch = members[start : start + 1000]
            run.clients[1].pipeline(("ADDJOB", "waiting", "x", 0, "AFTER", 1, member) for member in batch)
    with run.measure(run.n, "idle"):
        time.sleep(2)
    with run.measure(4 * DIAMONDS, "diamonds"):
        delay = statistics.median(_finish_diamond(run) for _ in range(DIAMONDS))
    run.expect_cost(delay < 0.1, f"a job came {1000 * delay:.0f} ms after its last member")
    with run.measure(run.n, "release", pause_ms=pauses.LONG_MS) as sample:
        run.client.acknowledge(members)
        _wait_for_length(run, "waiting", run.n)
    sample.max_growth = LAGGING_GROWTH
    run.expect_cost(
        sample.messages <= LAGGING_MESSAGES_PER_END * run.n, f"over {LAGGING_MESSAGES_PER_END} messages per member"
    )


@scenario(n=1000, cluster=True)
def one_for_many(run: Run) -> None:
    """One job waits for N members."""
    members = run.client.add_jobs("members", run.n)
    with run.measure(run.n):
        _add_after(run.clients[1], "waiting", *members)
        run.client.acknowledge(members)
        _wait_for_length(run, "waiting", 1)


@scenario(n=1000, cluster=True)
def many_for_one(run: Run) -> None:
    """N jobs wait for one member."""
    member = run.client.call("ADDJOB", "members", "x", 0)
    with run.measure(run.n):
        run.clients[1].pipeline([("ADDJOB", "waiting", "x", 0, "AFTER", 1, member)] * run.n)
        run.client.call("ACKJOB", member)
        _wait_for_length(run, "waiting", run.n)


def _cancel_batch(client: Client, callback: bytes) -> tuple[int, bool]:
    """Returns how many jobs were cancelled, and whether the reply was PARTIAL."""
    try:
        return client.call("CANCEL", "BATCH", callback), False
    except ScenarioError as error:
        code, count, *_ = str(error).split()
        if code != "PARTIAL":
            raise
        return int(count), True


@scenario(n=1000, cluster=True)
def progress(run: Run) -> None:
    """One job waits for N members: the first count, further polls, and cancelling all."""
    members = run.client.add_jobs("members", run.n, "KEEP", 3600)
    callback = _add_after(run.clients[1], "waiting", *members)
    with run.measure(run.n, "first"):
        run.client.call("SHOW", callback, "GLOBAL", "BRIEF")
    with run.measure(POLLS, "poll"):
        for _ in range(POLLS):
            run.client.call("SHOW", callback, "GLOBAL", "BRIEF")
    with run.measure(run.n, "cancel", pause_ms=run.n * pauses.MS_PER_REMOVED_JOB):
        cancelled, is_partial = _cancel_batch(run.client, callback)
        run.wait_for_jobs(0)
    run.expect(cancelled == run.n + 1, f"{cancelled} jobs were cancelled")
    run.expect_cost(not is_partial, "the other nodes have answered too late")
