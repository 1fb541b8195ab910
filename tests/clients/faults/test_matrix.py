"""Runs each worker against each fault. A fault that interrupts work returns the seconds until it resumed."""

import os
import pathlib
import signal
import time

import pytest
from cell import LONG_RETRY, RETRY, Cell
from installations import GO_PROGRAMS, PYTHON, ROOT
from processes import PATIENCE, wait_until

HERE = pathlib.Path(__file__).resolve().parent
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
WORKERS = {
    "threads": [PYTHON, HERE / "python_worker.py", "threads"],
    "asyncio": [PYTHON, HERE / "python_worker.py", "asyncio"],
    "celery": [PYTHON, HERE / "celery_worker.py"],
    "node": ["node", HERE / "node_worker.mjs"],
    # `cargo test` or `cargo build --example faults-worker` builds it.
    "rust": [TARGET / "debug/examples/faults-worker"],
    "go": [GO_PROGRAMS / "faults"],
}
# Celery's worker is always a program of its own.
NOT_RUN = {("celery", "embedded")}
# Celery's pool processes exit on SIGTERM with any broker, so their task must go to the next worker.
REQUEUE_ON_GROUP_SIGNAL = {"celery"}
#: Longer than a client tries the nodes for one command.
OUTAGE = 4


def lose_node(cell, fault, **options):
    """Apply `fault` to the node that the worker uses, while jobs are running, queued and being added."""
    cell.start(3, **options)
    node = wait_until(lambda: next((node for node in cell.nodes if node.blocked_clients()), None), "the worker waits")
    cell.wait_started(cell.add("sleep"))
    cell.add_many(50, "ok")
    since = time.monotonic()
    fault(node)
    seconds = cell.resume(since)
    cell.check_nothing_is_lost()
    return node, seconds


def killed(cell, **options):
    _, seconds = lose_node(cell, lambda node: node.kill(), **options)
    cell.wait_acknowledged()
    return seconds


def frozen(cell):
    node, seconds = lose_node(cell, lambda node: node.process.send_signal(signal.SIGSTOP))
    node.process.send_signal(signal.SIGCONT)
    cell.check_nothing_is_lost()
    cell.wait_acknowledged()
    return seconds


def drained(cell):
    node, seconds = lose_node(cell, lambda node: node.ask("CLUSTER", "LEAVING", "yes"))
    wait_until(lambda: not node.unfinished("first"), "the node is drained")
    node.kill()
    cell.check_nothing_is_lost()
    return seconds


def restarts(cell):
    cell.start(1)
    [node] = cell.nodes
    longest = 0
    for _ in range(20):
        cell.add_many(5, "ok")
        node.kill()
        node.start()
        wait_until(lambda: node.sees(0), "the node is up")
        longest = max(longest, cell.resume(time.monotonic()))
    cell.check_nothing_is_lost()
    cell.wait_acknowledged()
    return longest


def fork(cell):
    cell.start(1, retry=LONG_RETRY)
    parents = [cell.add("fork") for _ in range(4)]
    cell.wait_done([*parents, *(f"{name}.child" for name in parents)])
    cell.check_nothing_is_lost()
    cell.wait_acknowledged()
    assert [cell.worker.seen["started"][name] for name in parents] == [1] * 4, "a job that forked ran twice"


def signals(cell):
    """SIGTERM to the whole process group, as systemd sends it."""
    requeues = cell.name in REQUEUE_ON_GROUP_SIGNAL
    cell.start(1, retry=RETRY if requeues else LONG_RETRY)
    name = cell.add("sleep")
    cell.wait_started(name)
    os.killpg(cell.worker.process.pid, signal.SIGTERM)
    status = cell.worker.process.wait(PATIENCE)
    cell.worker.reader.join(PATIENCE)
    assert status == 0, f"the worker exited with status {status}"
    finisher = cell.worker
    if requeues:
        cell.worker = cell.program("work")
        # After a stall of this thread, the job has ended before the signal.
        if not finisher.seen["done"][name]:
            finisher = cell.worker
            cell.wait_done([name])
    assert finisher.seen["done"][name] == 1, "the running job was not finished"
    cell.wait_acknowledged()


def poison(cell):
    cell.start(1, retry=LONG_RETRY)
    big = cell.add("big")
    cell.wait_done([big])
    cell.wait_acknowledged()
    assert cell.worker.seen["started"][big] == 1, "the job with an oversized result ran twice"
    # RETRY limits the backoff, so a short one brings the failing jobs back more often.
    cell.producer = cell.program("add")
    for body in (b"hello", b"\xff\x00", b"{}"):
        cell.nodes[0].ask("ADDJOB", "first", body, 0)
    # More than any worker has slots.
    cell.add_many(20, "exit")
    cell.add_many(199, "fail")
    last = cell.add("fail")
    since = time.monotonic()
    cell.wait_done([cell.add("ok", "second")])
    seconds = time.monotonic() - since
    cell.wait_started(last)
    cell.wait_done([cell.add("ok")])
    assert cell.worker.process.poll() is None, "the worker has exited"
    return seconds


def tls(cell):
    """Failover in a cluster that requires client certificates."""
    return killed(cell, tls=True)


def balancer(cell):
    """Failover when a load balancer is the only address that clients can reach."""
    return killed(cell, balanced=True)


def outage(cell):
    """The server is down while one job goes on and another ends."""
    cell.start(1, retry=LONG_RETRY)
    [node] = cell.nodes
    ending = cell.add("hold")
    cell.wait_started(ending)
    cell.producer = cell.program("add", 2 * RETRY)
    lasting = cell.add("hold")
    cell.wait_started(lasting)
    node.kill()
    (cell.directory / ending).touch()
    cell.wait_done([ending])
    time.sleep(OUTAGE)
    node.start()
    since = time.monotonic()
    wait_until(lambda: node.sees(0) and len(node.unfinished("first")) == 1, "the job that has ended is acknowledged")
    seconds, renewals = time.monotonic() - since, node.renewals()
    wait_until(lambda: node.renewals() > renewals, "the other one is renewed")
    (cell.directory / lasting).touch()
    cell.wait_acknowledged()
    assert [cell.worker.seen["started"][name] for name in (ending, lasting)] == [1, 1], "a job ran twice"
    return seconds


def embedded(cell):
    """SIGTERM to a web server that also runs the worker."""
    cell.start(1, retry=LONG_RETRY, role="serve")
    name = cell.add("sleep")
    cell.wait_started(name)
    cell.worker.process.terminate()
    status = cell.worker.process.wait(PATIENCE)
    cell.worker.reader.join(PATIENCE)
    assert status in (0, -signal.SIGTERM), f"the server exited with status {status}"
    assert cell.worker.seen["done"][name] == 1, "the running job was not finished"
    cell.wait_acknowledged()


FAULTS = (restarts, frozen, outage, killed, drained, tls, balancer, embedded, poison, fork, signals)
CELLS = [(worker, fault) for fault in FAULTS for worker in WORKERS if (worker, fault.__name__) not in NOT_RUN]


@pytest.mark.parametrize(("worker", "fault"), CELLS)
def test_worker_survives(worker, fault, cleanup, tmp_path, pytestconfig):
    if seconds := fault(cleanup.enter_context(Cell(worker, WORKERS[worker], tmp_path))):
        print(f"work resumed after {seconds:.1f} s")
        assert seconds <= (pytestconfig.getoption("bound") or seconds)
