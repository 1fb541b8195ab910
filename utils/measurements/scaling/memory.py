"""Resident memory at `maxmemory`, and the growth of the tables that features use.

In the scenarios that fill a node, N is its limit in kilobytes.
"""

import itertools
from collections.abc import Callable, Iterable, Iterator, Sequence

from resp import Word

from . import pauses
from .frame import Run, ScenarioError, scenario, wait_until

MAX_RESIDENT_SHARE = 1.3
#: The container limit that the manual advises.
CONTAINER_SHARE = 1.5
LIMIT_KB = 10_000
# docs/performance.md states this bound, under "Pauses".
LARGE_TABLE_GROWTH = 2
BINDINGS = 100

Command = Sequence[Word]


def _send_until_full(run: Run, commands: Iterable[Command], depth: int = 100) -> None:
    """Uses a connection of its own, because replies may be left unread."""
    client, remaining = run.connect(), iter(commands)
    try:
        while batch := list(itertools.islice(remaining, depth)):
            client.pipeline(batch)
    except ScenarioError as error:
        if not str(error).startswith("OOM"):
            raise


def _within_limit(run: Run, work: Callable[[], object], pause_ms: float = 0) -> None:
    limit = run.n * 1000
    run.client.call("CONFIG", "SET", "maxmemory", limit)
    with run.measure(run.n, pause_ms=pause_ms) as sample:
        work()
    share = (sample.peak_rss - run.empty_rss) / limit
    run.expect(share <= MAX_RESIDENT_SHARE, f"RSS is {share:.2f} times maxmemory")


def _fill(run: Run, command: Callable[[int], Command]) -> None:
    _within_limit(run, lambda: _send_until_full(run, map(command, itertools.count())))


def _bind(run: Run) -> None:
    run.client.pipeline(("QBIND", "topic", f"sub{n}") for n in range(BINDINGS))


@scenario(n=LIMIT_KB)
def results(run: Run) -> None:
    """Results of 10 KB that would take three times the limit."""
    acks = (("ACKJOB", job, "RESULT", "r" * 10_000) for job in run.client.add_jobs("q", run.n * 3 // 10, "KEEP", 600))
    _within_limit(run, lambda: run.client.pipeline(acks, depth=10))


@scenario(n=LIMIT_KB)
def retained(run: Run) -> None:
    """Small jobs fill the node and are acknowledged with `keep-body yes`. Then QPURGE frees them."""
    run.client.call("QCONF", "SET", "q", "keep", "3d", "keep-body", "yes")

    def work() -> None:
        _send_until_full(run, itertools.repeat(("ADDJOBS", "q", 0, "BODIES", *["x"] * 100)), depth=1)
        while jobs := run.client.call("GETJOB", "NOHANG", "COUNT", 500, "FROM", "q"):
            run.client.acknowledge([job[1] for job in jobs])

    _within_limit(run, work)
    with run.measure(run.n, "QPURGE"):
        run.client.call("QPURGE", "q")
        wait_until(lambda: run.total("used_memory") < 100_000, "the purge")


@scenario(n=LIMIT_KB)
def delayed_topic(run: Run) -> None:
    """Delayed jobs for a topic fill the node, and fan out."""
    _bind(run)

    def work() -> None:
        _send_until_full(run, itertools.repeat(("ADDJOB", "topic", "x" * 100, 0, "DELAY", 2)))
        wait_until(lambda: run.total("jobs_active") == 0, "the fan-out")

    _within_limit(run, work, pauses.LONG_MS)


@scenario(n=LIMIT_KB)
def shared_bodies(run: Run) -> None:
    """Jobs of 10 KB for a topic."""
    _bind(run)
    _within_limit(run, lambda: _send_until_full(run, itertools.repeat(("ADDJOB", "topic", "x" * 10_000, 0)), depth=5))
    run.expect(run.client.call("QLEN", "sub0") > run.n // 50, "bodies count once for each queue")


@scenario(n=LIMIT_KB)
def limited_queues(run: Run) -> None:
    """Queues with a rate limit, each with one job in flight."""
    run.client.call("QCONF", "SET", "q*", "rate", "10/s")

    def commands() -> Iterator[Command]:
        for n in itertools.count():
            yield "ADDJOB", f"q{n}", "x", 0
            yield "GETJOB", "NOHANG", "FROM", f"q{n}"

    _within_limit(run, lambda: _send_until_full(run, commands()))


@scenario(n=LIMIT_KB, cluster=True)
def replicated_queues(run: Run) -> None:
    """A queue for each job, on three nodes."""
    for client in run.clients:
        client.call("CONFIG", "SET", "maxmemory", run.n * 1000)
    _fill(run, lambda n: ("ADDJOB", f"q{n}", "x", 0, "ASYNC"))


@scenario(n=LIMIT_KB)
def groups_and_keys(run: Run) -> None:
    """A group and a key for each job."""
    _fill(run, lambda n: ("ADDJOB", "q", "x", 0, "GROUP", n, "DEDUP", n))


@scenario(n=200_000)
def table_growth(run: Run) -> None:
    """Jobs with an attribute, a group, a key and an outcome each: no table grows in one long step."""
    options = ("ATTR", "a", 1, "KEEP", 600, "WINDOW", 600)
    with run.measure(run.n, "add") as adding:
        ids = run.client.pipeline(("ADDJOB", "q", "x", 0, *options, "GROUP", n, "DEDUP", n) for n in range(run.n))
    with run.measure(run.n, "acknowledge") as acknowledging:
        run.client.pipeline((("ACKJOB", job) for job in ids), depth=100)
    adding.max_growth = acknowledging.max_growth = LARGE_TABLE_GROWTH


@scenario(n=10 * LIMIT_KB)
def one_queue_drains(run: Run) -> None:
    """The jobs of two queues fill the node in turn, and the larger queue is drained, which leaves a gap per job."""
    limit = run.n * 1000
    run.client.call("CONFIG", "SET", "maxmemory", limit)
    pair = [("ADDJOB", "large", "x" * 20_000, 0), ("ADDJOB", "small", "x" * 3000, 0)]
    _send_until_full(run, itertools.cycle(pair), depth=10)
    with run.measure(run.n):
        while taken := run.client.call("GETJOB", "NOHANG", "COUNT", 20, "FROM", "large"):
            run.client.call("ACKJOB", *(job[1] for job in taken))
        wait_until(lambda: run.total("used_memory_rss") - run.empty_rss < 0.7 * limit, "the return of the memory")


@scenario(n=10 * LIMIT_KB)
def changing_sizes(run: Run) -> None:
    """Jobs of 1, 20 and 300 KB fill the node in turn. A tenth of each stays delayed, and the rest is drained."""
    limit = run.n * 1000
    run.client.call("CONFIG", "SET", "maxmemory", limit)
    with run.measure(run.n, pause_ms=pauses.LONG_MS) as sample:
        for size in (1000, 20_000, 300_000):
            jobs = (("ADDJOB", "q", f"{n:0{size}}", 0, "DELAY", 0 if n % 10 else 9999) for n in itertools.count())
            _send_until_full(run, jobs, depth=10)
            while taken := run.client.call("GETJOB", "NOHANG", "COUNT", 100, "FROM", "q"):
                run.client.call("ACKJOB", *(job[1] for job in taken))
    share = (sample.peak_rss - run.empty_rss) / limit
    run.expect(share <= CONTAINER_SHARE, f"RSS is {share:.2f} times maxmemory")
