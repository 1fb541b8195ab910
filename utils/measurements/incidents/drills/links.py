"""Links between nodes are cut or slow, while clients still reach every node."""

import itertools
import json
import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from resp import ServerError

from ..bystanders.clients import BlockedWorker, LargeJobs
from ..bystanders.excuses import DEMOTED
from ..network_run import QUEUES, NetworkRun
from ..node import DisqueNode, fields
from ..registry import drill
from ..result import Symptom
from ..run import UNANNOUNCED_LEASE_SECONDS, WORKER_SLOTS
from .membership import remove

# The clients of the packages must have moved to a better connected node after so long.
MOVE_SECONDS = 5
CUT_SECONDS = 10
BODY_BYTES = 50_000
# Headers, acknowledgements and TCP's own retransmissions may add so much to the bodies.
OVERHEAD_MAX = 1.2
# A small job crosses a saturated link up to three times, each time behind the large ones.
BYSTANDER_PAUSE_SECONDS = 4
REJECT = "meta l4proto tcp reject with tcp reset"


@drill(network=True)
def cut_off(run: NetworkRun) -> None:
    """The node of the Python, Node.js and Rust clients loses its peers. They must move within five seconds."""
    run.start_cluster()
    require_move(run, lambda: run.network.cut(2, [0, 1]))
    run.network.heal()


@drill(network=True)
def remove_busy_node(run: NetworkRun) -> None:
    """The node of the Python, Node.js and Rust clients is removed. They must move within five seconds."""
    run.start_cluster()
    require_move(run, lambda: remove(run, run.target.call("CLUSTER", "MYID").decode()))
    run.nodes.pop().process.kill()


def require_move(run: NetworkRun, cause: Callable[[], None]) -> None:
    run.bystanders.excuse(DEMOTED)
    run.start_package_workers(run.target)
    producers = run.start_package_producers(run.target)
    run.wait_for_packages()
    # A worker that started late has just run a burst of jobs, which the fault would repeat.
    run.sleep(UNANNOUNCED_LEASE_SECONDS)
    run.allowed_duplicates = WORKER_SLOTS
    with run.outage(run.target), run.refusals_expected():
        began = time.monotonic()
        cause()
        caused = time.monotonic()
        run.sleep(CUT_SECONDS)
        ended = time.monotonic()
        for producer in producers:
            producer.kill()
    run.ledger.refresh()
    failed = [add for add in run.ledger.adds if add.error]
    # The time to move counts from the first sign of the fault, because `cause` can take seconds on a busy machine.
    fault_began = min([caused, *(add.began for add in failed)])
    for language, queue in QUEUES.items():
        refusals = [add.began + add.seconds for add in failed if add.name.startswith(queue)]
        if late := sum(at > fault_began + MOVE_SECONDS for at in refusals):
            run.result.fail(Symptom.REFUSED, f"{late} adds in {language} failed after {MOVE_SECONDS} s")
        judge_pause(run, language, began, ended, f", and {len(refusals)} adds failed")


def judge_pause(run: NetworkRun, language: str, began: float, ended: float, remark: str = "") -> None:
    runs = sorted(at for at in run.ledger.run_times[QUEUES[language]] if began < at < ended)
    pause = max(later - earlier for earlier, later in itertools.pairwise([began, *runs, ended]))
    summary = f"no job ran in {language} for {pause:.1f} s{remark}"
    if pause > MOVE_SECONDS:
        run.result.fail(Symptom.DELAYED, summary)
    else:
        run.result.notes.append(summary)


@drill(network=True)
def cut_off_backlog(run: NetworkRun) -> None:
    """A node is cut off for ten seconds, while a worker at each node works off its backlog. Few jobs may run twice."""
    run.start_cluster()
    for node, language in zip(run.nodes, ("python", "node", "python"), strict=True):
        run.start_workers("slow", languages=[language], at=node)

    def has_worker(node: DisqueNode) -> bool:
        return bool(fields(node.call("QSTAT", "slow") or []).get("blocked"))

    run.require(lambda: all(map(has_worker, run.nodes)), "a worker at each node")
    run.add_jobs(run.target, "slow", 700)
    run.bystanders.excuse(DEMOTED)
    run.allowed_duplicates = WORKER_SLOTS
    run.sleep(2)
    with run.outage(run.target):
        run.network.cut(2, [0, 1])
        run.sleep(CUT_SECONDS)
        run.network.heal()


@drill(network=True, variants={name: name for name in ("dropping", "rejecting", "after-restart")})
def broken_link(run: NetworkRun, variant: str) -> None:
    """One link breaks. Workers at one end must get the jobs of the other, and no job may be taken over."""
    run.start_cluster()
    owner, far_end, _ = run.nodes
    run.start_package_workers(far_end)

    def add_for_workers() -> None:
        for queue in QUEUES.values():
            run.add_jobs(owner, queue, 1)

    add_for_workers()
    run.wait_for_packages()
    if variant == "after-restart":
        # The workers then remember a failure of the node that they must move to.
        run.target.process.stop()
        run.sleep(3)
        run.restart(run.target)
        run.sleep(MOVE_SECONDS)
    places = list(itertools.product(run.nodes, QUEUES.values()))
    run.require(lambda: not any(node.job_ids("QUEUE", queue) for node, queue in places), "the acknowledgements")
    unserved = run.add_jobs(owner, "unserved", 50, "RETRY", 3)
    run.network.cut(0, [1], REJECT if variant == "rejecting" else "drop")
    # The pause counts from here, because the workers have no jobs while the link is being cut.
    began = time.monotonic()
    # The link stays broken beyond `cluster-node-timeout`.
    run.wait(add_for_workers, run.choose(full=60, short=20), pause=0.2)
    run.ledger.refresh()
    for language in QUEUES:
        judge_pause(run, language, began, time.monotonic())
    run.require_owners([(owner, job_id) for job_id in unserved])
    for node in (owner, far_end):
        run.consume(node, "unserved")
    run.wait(lambda: not run.ledger.missing("unserved"), run.recovery_seconds)
    run.network.heal()


@drill(network=True, variants={"near": 10, "far": 80})
def narrow_links(run: NetworkRun, round_trip_ms: int) -> None:
    """32 producers add bodies of 50 kB over links of 20 Mbit/s. Each body may cross each link once."""
    run.round_trip_ms = round_trip_ms
    run.start_cluster()

    def bytes_carried() -> int:
        """Leaves out the bystander's large bodies, once for each link."""
        return run.network.bytes_carried() - sum(
            2 * each.checks * len(each.body) for each in run.bystanders.of(LargeJobs)
        )

    began, carried = time.monotonic(), bytes_carried()
    flood(run, producers=32, seconds=run.choose(full=30, short=10))
    count, seconds = len(run.ledger.confirmed("large")), time.monotonic() - began
    run.require_replicas("large")
    crossings = (bytes_carried() - carried) / (2 * BODY_BYTES * max(count, 1))
    summary = f"{count / seconds:.0f} jobs a second, and each link carried {crossings:.2f} times their bodies"
    if crossings > OVERHEAD_MAX:
        run.result.fail(Symptom.RESENT, summary)
    else:
        run.result.notes.append(summary)
    for worker in run.bystanders.of(BlockedWorker):
        if (pause := worker.longest_pause or 0) > BYSTANDER_PAUSE_SECONDS:
            run.result.fail(Symptom.DELAYED, f"the bystander '{worker.name}' waited {pause:.1f} s for its jobs")
    run.consume(run.nodes[0], "large")


def flood(run: NetworkRun, producers: int, seconds: float) -> None:
    node, numbers, end = run.nodes[0], itertools.count(), time.monotonic() + seconds

    def produce(_: int) -> None:
        with node.connect() as client:
            while (began := time.monotonic()) < end:
                name, error = f"large-{next(numbers)}", None
                body = json.dumps({"name": name, "padding": os.urandom(BODY_BYTES // 2).hex()})
                try:
                    client.call("ADDJOB", "large", body, 5000)
                except ServerError as refusal:
                    error = str(refusal)
                run.recorder.add(name, began, node.port, error)

    with ThreadPoolExecutor(producers) as pool:
        list(pool.map(produce, range(producers)))
