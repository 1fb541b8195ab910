"""Policies, bindings and purges, and the files that store them."""

from . import pauses
from .frame import EMPTY_FILE, Run, scenario, wait_until

CHANGES = 100
JOBS = 20_000


def _bind(run: Run, *condition: str) -> None:
    run.client.pipeline(("QBIND", "news", f"subscriber.{number}", *condition) for number in range(run.n))


def _wait_for_policies(run: Run, node: int) -> None:
    size = int(run.client.info()["mem_policies"])
    wait_until(lambda: int(run.clients[node].info()["mem_policies"]) >= size, f"the policies of node {node}")


@scenario(n=2_000)
def change(run: Run) -> None:
    """Pipelined changes beside N values."""
    names = "retry ttl keep aging max-length dead-ttl in-flight max-deliveries replicate working-limit"
    fields = [word for name in names.split() for word in (name, "1")]
    run.client.pipeline(("QCONF", "SET", f"old.{number}", *fields) for number in range(run.n // 10))
    run.client.call("CLUSTER", "SAVECONFIG")
    for command in (
        "QCONF SET q# retry 5",
        "QBIND news q#",
        "CRON SET c# @yearly QUEUE q BODY x",
        "ACL SETUSER u# on nopass",
    ):
        with run.measure(CHANGES, command.split()[0]):
            run.client.pipeline(command.replace("#", str(number)).split() for number in range(CHANGES))


@scenario(n=3_500)
def full_map(run: Run) -> None:
    """Replacing nodes.conf, up to nearly the most values that a node takes."""
    run.client.pipeline(("QCONF", "SET", f"q{number}", "retry", "5") for number in range(run.n))
    with run.measure(5 * run.n):
        run.client.pipeline([("CLUSTER", "SAVECONFIG")] * 5, depth=1)


@scenario(n=1_000)
def users(run: Run) -> None:
    """Creating N users."""
    with run.measure(run.n):
        run.client.pipeline(("ACL", "SETUSER", f"u{number}", "on", "nopass", "~q*", "+@all") for number in range(run.n))


@scenario(n=1_000, options=("--aclfile", EMPTY_FILE))
def save_users(run: Run) -> None:
    """ACL SAVE with N users."""
    run.client.pipeline(("ACL", "SETUSER", f"u{number}", "on", "nopass", "~q*", "+@all") for number in range(run.n))
    with run.measure(5 * run.n):
        run.client.pipeline([("ACL", "SAVE")] * 5, depth=1)


@scenario(n=1_500, cluster=True)
def join(run: Run) -> None:
    """An empty node meets a cluster with N values."""
    joining = run.clients[2]
    gone = joining.call("HELLO")[1]
    joining.call("CLUSTER", "RESET", "HARD")
    for client in run.clients[:2]:
        client.call("CLUSTER", "FORGET", gone)
    run.client.pipeline(("QCONF", "SET", f"q{number}", "retry", "5") for number in range(run.n))
    _wait_for_policies(run, 1)
    with run.measure(run.n):
        joining.call("CLUSTER", "MEET", "127.0.0.1", run.nodes[0].port)
        _wait_for_policies(run, 2)


@scenario(n=20)
def schedules(run: Run) -> None:
    """N schedules fire at once into a topic with 1,000 queues."""
    run.client.pipeline(("QBIND", "news", f"subscriber.{number}") for number in range(1000))
    due = ("EVERY", "3s", "QUEUE", "news", "BODY", "x")
    run.client.pipeline(("CRON", "SET", f"c{number}", *due) for number in range(run.n))
    with run.measure(1000 * run.n):
        wait_until(lambda: run.total("registered_jobs") >= 1000 * run.n, "the first ticks")


@scenario(n=10_000, cluster=True)
def churn(run: Run) -> None:
    """QCONF SET and DEL on new names."""
    with run.measure(run.n):
        run.client.pipeline(
            ("QCONF", verb, f"session.{number}", *value)
            for number in range(run.n)
            for verb, value in (("SET", ("retry", "5")), ("DEL", ()))
        )


@scenario(n=1_000)
def bind(run: Run) -> None:
    """Binding N queues to a topic in use, and adding jobs that each of them gets."""
    run.client.call("QBIND", "news", "first")
    run.client.call("ADDJOB", "news", "x", 0)
    with run.measure(run.n, "QBIND"):
        _bind(run)
    with run.measure(10 * run.n, "fan-out", pause_ms=pauses.LONG_MS):
        run.client.pipeline([("ADDJOB", "news", "x", 0)] * 10)


@scenario(n=50, cluster=True)
def topic_replica(run: Run) -> None:
    """Three replicas of jobs for a topic with N bindings, none of which they match."""
    run.client.call("QCONF", "SET", "news", "unmatched", "drop")
    _bind(run, "WHERE", "kind = other")
    wait_until(lambda: all(len(client.call("QBINDINGS")) == run.n for client in run.clients), "the bindings")
    with run.measure(2_000):
        run.client.pipeline([("ADDJOB", "news", "x", 0, "REPLICATE", 3)] * 2_000)
        run.wait_for_jobs(0)


@scenario(n=50, cluster=True)
def after_purges(run: Run) -> None:
    """ADDJOB after N filtered purges."""
    run.client.pipeline(("QPURGE", "q", "WHERE", f"customer = {number}") for number in range(run.n))
    for step, options in (("queued", ()), ("delayed", ("DELAY", "1h"))):
        with run.measure(JOBS, step):
            run.client.pipeline([("ADDJOB", "q", "x", 0, "REPLICATE", 3, *options)] * JOBS)


@scenario(n=10_000, options=("--appendonly", "yes", "--auto-aof-rewrite-min-size", "4mb"))
def drained_aof(run: Run) -> None:
    """Draining a backlog of 1 KB jobs, until the AOF has shrunk."""
    ids = run.client.add_jobs("q", run.n, body="x" * 1000)
    with run.measure(run.n):
        run.client.acknowledge(ids)
        wait_until(lambda: run.total("aof_current_size") <= 4 << 20, "a rewrite")


@scenario(n=100_000)
def drop_expiring(run: Run) -> None:
    """Setting `overflow drop-expiring` on a queue with N jobs, until it drops the one that is too many."""
    run.client.add_jobs("q", run.n)
    with run.measure(run.n):
        run.client.call("QCONF", "SET", "q", "max-length", run.n - 1, "overflow", "drop-expiring")
        run.wait_for_jobs(run.n - 1)
