"""Commands and background work on one long queue."""

from .frame import Run, scenario, wait_until


def _wait_for_move(run: Run, queue: str) -> None:
    wait_until(lambda: run.client.call("MOVE", queue, "STATE")[0][1] == b"ended", "the move")


@scenario(n=200_000)
def plain(run: Run) -> None:
    """Adding, scanning, reconfiguring and purging plain jobs."""
    client = run.client
    with run.measure(run.n, "ADDJOBS"):
        client.add_jobs("q", run.n)
    with run.measure(run.n, "JSCAN"):
        cursor = b"0"
        while (cursor := client.call("JSCAN", cursor, "COUNT", 1000, "STATE", "delayed")[0]) != b"0":
            pass
    with run.measure(run.n, "QCONF"):
        for field, value in [("pause", "out"), ("pause", "none"), ("order", "lifo"), ("max-bytes", "4gb")]:
            client.call("QCONF", "SET", "q", field, value)
    with run.measure(run.n, "QPURGE"):
        client.call("QPURGE", "q")
    run.expect(client.call("QLEN", "q") == 0, "jobs are left")


@scenario(n=100_000)
def filtered(run: Run) -> None:
    """MOVE and QPURGE with a filter that matches a hundredth and a half of the jobs."""
    client, part = run.client, run.n // 100
    for number in range(100):
        client.add_jobs("q", part, "ATTR", "part", number)
    with run.measure(run.n, "MOVE"):
        client.call("MOVE", "q", "other", "RATE", 1_000_000, "WHERE", "part = 99")
        _wait_for_move(run, "q")
    with run.measure(run.n, "QPURGE"):
        client.call("QPURGE", "q", "WHERE", "part < 50")
    run.expect(client.call("QLEN", "q") == 49 * part, "wrong length")


@scenario(n=50_000)
def move(run: Run) -> None:
    """MOVE at a rate that the server cannot reach."""
    run.client.add_jobs("q", run.n)
    with run.measure(run.n):
        run.client.call("MOVE", "q", "other", "RATE", 100_000_000)
        _wait_for_move(run, "q")
    run.expect(run.client.call("QLEN", "other") == run.n, "jobs are missing")


@scenario(n=100_000)
def by_state(run: Run) -> None:
    """ENQUEUE IN and CANCEL IN."""
    run.client.add_jobs("q", run.n, "DELAY", 3600)
    with run.measure(run.n, "ENQUEUE IN"):
        run.client.call("ENQUEUE", "IN", "q", "STATE", "delayed")
    with run.measure(run.n, "CANCEL IN"):
        run.client.call("CANCEL", "IN", "q", "STATE", "queued")
        run.wait_for_jobs(0)


@scenario(n=200_000)
def timers(run: Run) -> None:
    """Jobs that become due at the same instant, and expire within a few seconds."""
    seconds = 2 + run.n // 250_000
    due = int(run.client.call("TIME")[0]) + seconds
    run.client.add_jobs("q", run.n, "AT", due * 1000, "TTL", 2 * seconds, "RETRY", 1)
    with run.measure(run.n):
        run.wait_for_jobs(0)


@scenario(n=20_000)
def groups(run: Run) -> None:
    """Policy changes on a queue with one group per job."""
    run.client.pipeline(("ADDJOB", "q", "x", 0, "GROUP", number) for number in range(run.n))
    with run.measure(run.n, "PAUSE"):
        run.client.call("PAUSE", "q", "out")
        run.client.call("PAUSE", "q", "none")
    with run.measure(run.n, "QCONF fair"):
        run.client.call("QCONF", "SET", "q", "fair", "yes")
    with run.measure(run.n, "QPURGE"):
        run.client.call("QPURGE", "q")
