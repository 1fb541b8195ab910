"""A node stops, dies or freezes."""

import json
import random
import time

from ..disque_run import DisqueRun
from ..health import Condition
from ..node import Node
from ..registry import drill
from ..result import Symptom
from ..run import Run

PEER_IS_SILENT = (Condition.PEER_LAGGING, Condition.PEER_FAILED)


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


@drill(compared=True)
def crash_loop(run: Run[Node]) -> None:
    """One node is killed again and again, each time just after it has started."""
    run.start()
    # The times vary, so that the crashes hit different steps of rejoining the cluster.
    generator = random.Random(1)

    def return_and_crash() -> None:
        run.sleep(generator.uniform(0, 1))
        run.restart(run.target)
        run.sleep(generator.uniform(0, 0.3))
        run.target.process.kill()
        run.allow_duplicates_of_one_fault()

    with run.fault(Condition.PEER_UNSTABLE):
        run.target.process.kill()
        run.hold(return_and_crash)
        run.restart(run.target)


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
    run.require(lambda: not run.target.job_ids("STATE", "active", "STATE", "queued"), "the end of the stale jobs")
