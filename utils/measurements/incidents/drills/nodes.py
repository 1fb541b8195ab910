"""A node stops, dies or freezes."""

import contextlib
import json
import random
import time
from collections.abc import Callable, Iterator
from typing import Any

from ..bystanders.clients import Order
from ..disque_run import DisqueRun
from ..health import Condition
from ..ledger import Add, kind_of
from ..network_run import NetworkRun
from ..node import Node
from ..registry import drill
from ..result import Symptom
from ..run import Run

PEER_IS_SILENT = (Condition.PEER_LAGGING, Condition.PEER_FAILED)
# An add that takes longer has waited for a sick node. The shortest such wait is half a second.
SLOW_SECONDS = 0.45
KINDS_WITH_LOOKUP = ("keyed", "grouped")


@drill(compared=True)
def rolling_restart(run: Run[Node]) -> None:
    """Each node in turn gets SIGTERM and is started again."""
    run.start()
    with run.incident():
        for node in run.nodes:
            with run.outage(node):
                node.process.stop()
                run.restart(node)
            run.sleep(run.choose(full=10, short=3))
    run.fetch_waiting_jobs()


@drill(compared=True)
def kill(run: Run[Node]) -> None:
    """One node gets SIGKILL, and is started again later."""
    run.start()
    with run.fault(*PEER_IS_SILENT):
        run.target.process.kill()
        run.hold()
        run.restart(run.target)


@drill(compared=True)
def freeze(run: Run[Node]) -> None:
    """One node gets SIGSTOP, and continues later."""
    run.start()
    with run.fault(*PEER_IS_SILENT):
        run.target.process.freeze()
        run.hold()
        run.target.process.thaw()


@drill()
def brief_stalls(run: DisqueRun) -> None:
    """One node stops for 0.1 to 0.5 s at a time, while a producer pipelines 200 jobs a second."""
    run.start_cluster()
    run.start_load()
    for bystander in run.bystanders.of(Order):
        bystander.jobs_per_second = 200
    stall_briefly(run)


def stall_briefly(run: DisqueRun) -> None:
    """Such stalls are no outage, so no add may be refused and no job repeated."""
    with run.incident():
        for seconds in (0.1, 0.15, 0.15, 0.2, 0.3, 0.5) * run.choose(full=5, short=1):
            run.target.process.freeze()
            time.sleep(seconds)
            run.target.process.thaw()
            # A node that stalls for over a quarter of the time would be avoided altogether.
            run.sleep(6 * seconds)


@drill(compared=True)
def crash_loop(run: Run[Node]) -> None:
    """One node is killed again and again, each time just after it has started."""
    run.start()
    with run.fault(Condition.PEER_UNSTABLE), crashing(run) as return_and_crash:
        run.hold(return_and_crash)


@contextlib.contextmanager
def crashing(run: Run[Any]) -> Iterator[Callable[[], None]]:
    """Keeps the target down. The function that it yields starts the target, and soon kills it again."""
    # The times vary, so that the crashes hit different steps of rejoining the cluster.
    generator = random.Random(1)

    def return_and_crash() -> None:
        run.sleep(generator.uniform(0, 1))
        run.restart(run.target)
        run.sleep(generator.uniform(0, 0.3))
        run.target.process.kill()
        run.allow_duplicates_of_one_fault()

    run.target.process.kill()
    yield return_and_crash
    run.restart(run.target)


@drill(network=True, disk=True, variants={name: name for name in ("disk", "cpu", "crashes")})
def sick_peer(run: NetworkRun, cause: str) -> None:
    """One node keeps stalling or crashing. Each other node may wait for it once, and then has its normal speed."""
    disk = run.mount_disk()
    run.start()

    def starve() -> None:
        run.target.process.freeze()
        run.sleep(1.5)
        run.target.process.thaw()
        run.sleep(0.3)

    with run.fault(), contextlib.ExitStack() as fault:
        if cause == "disk":
            fault.enter_context(disk.slow(stall_seconds=2, pause_seconds=0.02))
        step = fault.enter_context(crashing(run)) if cause == "crashes" else starve if cause == "cpu" else lambda: None
        began = time.monotonic()
        # This is several times as long as a node is avoided at first.
        run.wait(step, run.choose(full=120, short=35))
    run.fetch_waiting_jobs()
    run.ledger.refresh()
    for node in run.nodes[:-1]:
        adds = [add for add in run.ledger.adds if add.port == node.port and add.began > began]
        lookups = [add for add in adds if kind_of(add.name) in KINDS_WITH_LOOKUP]
        others = [add for add in adds if kind_of(add.name) not in KINDS_WITH_LOOKUP]
        check_one_wait(run, others, f"adds at {node.folder.name}", Symptom.DELAYED)
        check_one_wait(run, lookups, f"adds with a key or group at {node.folder.name}", Symptom.LOOKUP_DELAYED)


def check_one_wait(run: NetworkRun, adds: list[Add], what: str, symptom: Symptom) -> None:
    """Fails with the symptom if adds were slow in more than one period."""
    slow = sorted((add.began, add.began + add.seconds) for add in adds if add.seconds > SLOW_SECONDS)
    # The producer does not wait for replies, so slow adds that overlap belong to one wait.
    waits = [start for start, _ in slow if not any(earlier < start < end for earlier, end in slow)]
    summary = f"{len(slow)} of {len(adds)} {what} were slow, in {len(waits)} periods"
    if len(waits) > 1:
        run.result.fail(symptom, summary)
    else:
        run.result.notes.append(summary)


@drill()
def missed_acks(run: DisqueRun) -> None:
    """A node returns after a million of its jobs were acknowledged without it."""
    count = run.choose(full=1_000_000, short=50_000)
    run.start_cluster()
    with run.nodes[0].connect() as client:
        ids = client.add_jobs("finished", count, "REPLICATE", 3, body=json.dumps({"name": "finished-0"}))
    run.start_load()
    run.allow_duplicates_of_one_fault()
    with run.outage(run.target):
        run.target.process.kill()
        with run.nodes[0].connect() as client:
            client.acknowledge(ids)
        run.consume(run.target, "finished")
        with run.incident():
            run.restart(run.target)
            began = time.monotonic()
            is_caught_up = run.wait(lambda: run.target.number("registered_jobs") < count / 100, 300, pause=0.2)
            run.result.notes.append(f"it caught up with {count:,} jobs in {time.monotonic() - began:.1f} s")
            run.sleep(3)
    longest = max(node.number("loop_turn_max_usec") for node in run.nodes)
    run.result.notes.append(f"the longest event loop iteration took {longest / 1000:.0f} ms")
    if not is_caught_up:
        run.result.fail(Symptom.STALLED, "the node still has the acknowledged jobs")
    run.ledger.refresh()
    if repeated := run.ledger.run_counts.pop("finished-0", 0):
        run.result.fail(Symptom.DUPLICATED, f"{repeated:,} acknowledged jobs were delivered")


@drill()
def stale_node_first(run: DisqueRun) -> None:
    """The cluster is stopped node by node, and the node that missed the last acknowledgements starts first."""
    run.start_cluster()
    run.add_jobs(run.target, "backlog", 1000)
    run.target.process.stop()
    [worker] = run.start_workers("backlog", languages=["python"])
    run.require(lambda: not run.ledger.missing(), "the backlog")
    worker.stop()
    for node in run.nodes[:-1]:
        node.process.stop()
    run.consume(run.target, "backlog")
    # The node may hold its requests until it has met its peers, so the drill does not wait for it to be ready.
    run.target.process.start()
    run.sleep(3)
    for node in run.nodes[:-1]:
        node.process.start()
    run.require(lambda: all(node.is_ready() for node in run.nodes), "the start of the nodes")
    stale = ("QUEUE", "backlog", "STATE", "active", "STATE", "queued")
    run.require(lambda: not run.target.job_ids(*stale), "the end of the stale jobs")
