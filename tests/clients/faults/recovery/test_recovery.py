"""The table of long-lived clients and faults. README.md states its rule."""

import contextlib
import fcntl
import time

import pytest
from cluster import Cluster
from rows import ROWS, Example, in_background

#: Seconds for which all nodes are frozen, and then dead. The longest time for which a client repeats a command is 30.
FROZEN, DEAD = 12, 23
#: Seconds for which calls go on after a node has returned. Clients compare the nodes every second.
AFTER_RETURN = 3
#: How many cells start their programs at once. With many more, a program takes longer to start than a test waits.
STARTING_CELLS = 4

#: Why a cell is not run, by its fault and its row.
EXCLUDED = {
    ("refusing_member", name): "a Redis library uses only the Sentinel master, which here refuses the login"
    for name, row in ROWS.items()
    if row is Example
}


def repeat(seconds, call):
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        call()
        time.sleep(0.2)


def outage(cluster, row, start):
    """All nodes are away, and the first stays away."""

    def stay_away():
        time.sleep(FROZEN)
        cluster.kill()
        time.sleep(DEAD)

    cluster.freeze()
    start()
    away = in_background(stay_away)
    while not away.done():
        # The producer of an example exits with the error of its call.
        repeat(1, (lambda: None) if isinstance(row, Example) else row.attempt)
    cluster.start_others()


def empty_node(cluster, row, start):
    cluster.replace_first()
    start()
    row.add()


def refusing_member(cluster, row, start):
    cluster.delete_user_at_first()
    start()
    row.add()


def first_returns(cluster, row, start):
    cluster.stop_first()
    start()
    row.add()
    row.check()
    cluster.first.start()
    row.wait(lambda: row.add() and cluster.is_whole(), "the first node has joined")
    repeat(AFTER_RETURN, row.add)


def cells():
    for fault in (outage, empty_node, refusing_member, first_returns):
        for name in ROWS:
            reason = EXCLUDED.get((fault.__name__, name))
            marks = [pytest.mark.xfail(run=False, reason=reason)] if reason else []
            for starts in ("before", "during"):
                yield pytest.param(name, fault, starts, marks=marks, id=f"{name}-{fault.__name__}-{starts}")


@pytest.fixture(scope="session")
def installed(tmp_path_factory, worker_id):
    own = tmp_path_factory.getbasetemp()
    folder = (own if worker_id == "master" else own.parent) / "installed"
    folder.mkdir(exist_ok=True)
    return folder


@contextlib.contextmanager
def turn_to_start(folder, worker_id):
    number = 0 if worker_id == "master" else int(worker_id.removeprefix("gw"))
    with (folder / f"{number % STARTING_CELLS}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


@pytest.mark.parametrize(("worker", "fault", "starts"), list(cells()))
def test_recovery(worker, fault, starts, installed, worker_id, cleanup, tmp_path, pytestconfig):
    cluster = cleanup.enter_context(Cluster(tmp_path))
    with turn_to_start(installed, worker_id):
        cluster.start()
        row = ROWS[worker](worker, cluster, installed)
        if starts == "before":
            row.start()
            row.check()
    fault(cluster, row, row.start if starts == "during" else lambda: None)
    began = time.monotonic()
    row.check()
    row.finish()
    seconds, bound = time.monotonic() - began, pytestconfig.getoption("bound")
    print(f"all clients work after {seconds:.1f} s")
    assert bound is None or seconds <= bound
