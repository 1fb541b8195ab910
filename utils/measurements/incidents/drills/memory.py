"""Memory runs out. A small `maxmemory` stands in for hours of work."""

import contextlib
import time
from collections.abc import Iterator

from ..bystanders.clients import LargeJobs, Results
from ..bystanders.excuses import ADD_WAITS, EVICTED, FULL
from ..disque_run import DisqueRun
from ..health import Condition
from ..network_run import NetworkRun
from ..node import DisqueNode
from ..processes import DrillError
from ..programs import RESULT_BYTES
from ..registry import drill
from ..result import Symptom
from .application import fail_and_redrive

SIZES: dict[str, object] = {"1-node": 1, "3-nodes": 3}
# Jobs with a body of one byte, which cannot be spilled. They take about 6 MB.
BALLAST_JOBS = 50_000


@contextlib.contextmanager
def memory_filled(node: DisqueNode, share: float) -> Iterator[None]:
    """Fills a node with jobs of its own, and lowers `maxmemory` so that these jobs take this share of it."""
    _, limit = node.call("CONFIG", "GET", "maxmemory")
    with node.connect() as client:
        ids = client.add_jobs("ballast", BALLAST_JOBS, "REPLICATE", 1)
    node.call("CONFIG", "SET", "maxmemory", int(node.number("mem_jobs") / share))
    yield
    node.call("CONFIG", "SET", "maxmemory", limit)
    with node.connect() as client:
        client.acknowledge(ids)


def check_refusal(run: DisqueRun, error: str | None) -> None:
    if error is None:
        raise DrillError("the node is not full")
    if not error.startswith("OOM") and "memory" not in error:
        run.result.fail(Symptom.MISLEADING, f"the refusal does not name memory: {error}")


@drill()
def full_memory(run: DisqueRun) -> None:
    """One node is out of memory."""
    run.start()
    with run.outage(run.target), memory_filled(run.target, 1), run.fault(Condition.MEMORY_FULL):
        check_refusal(run, run.target.error_of("ADDJOB", "ballast", "x", 1000, "REPLICATE", 3))
        run.hold()


@drill()
def full_memory_1_node(run: DisqueRun) -> None:
    """A node without a cluster is out of memory."""
    run.start_cluster(size=1)
    run.bystanders.excuse(FULL, EVICTED)
    with memory_filled(run.target, 1), run.incident(Condition.MEMORY_FULL):
        check_refusal(run, run.target.error_of("ADDJOB", "ballast", "x", 1000))
        run.hold()


@drill(network=True)
def freeze_half_full(run: NetworkRun) -> None:
    """Results take half of the memory, up to 100 large jobs a second pass through, and one node freezes."""
    limit = 4 << 20
    # The kernel's buffers shrink with the memory, or they would take all that a busy machine sends to the frozen node.
    run.round_trip_ms, run.megabits_per_second, run.socket_buffer_bytes = 0, 1000, 128 << 10
    run.start_cluster("--maxmemory", limit)
    run.start_load(["plain"])
    for keeper in run.bystanders.of(Results):
        while keeper.node.number("used_memory") < limit / 2:
            keeper.store(RESULT_BYTES)
    for producer in run.bystanders.of(LargeJobs):
        producer.body, producer.pause_seconds = b"x" * 100_000, 1 / 100
    run.sleep(LargeJobs.pause_seconds)
    with run.fault():
        run.target.process.freeze()
        run.sleep(run.choose(full=30, short=4))
        run.target.process.thaw()
    for producer in run.bystanders.of(LargeJobs):
        producer.pause_seconds = LargeJobs.pause_seconds


@drill(variants=SIZES)
def results(run: DisqueRun, size: int) -> None:
    """Tasks return 50 kB each, for ten times as long as memory lasts. No add may be refused."""
    limit = run.choose(full=32 << 20, short=8 << 20)
    run.start_cluster("--maxmemory", limit, size=size)
    run.start_load(["plain"])
    run.start_workers("report")
    run.bystanders.excuse(EVICTED)
    with run.incident():
        run.complete(run.enqueuer("report", 10 * limit // RESULT_BYTES, "--ahead", 20))


@drill(variants=SIZES)
def stack_traces(run: DisqueRun, size: int) -> None:
    """A backlog that takes a fifth of memory fails completely, and is redriven with each exception readable."""
    limit, batch = run.choose(full=16 << 20, short=3 << 20), run.choose(full=1000, short=250)
    run.start_cluster("--maxmemory", limit, size=size)
    run.start_load(["plain"])
    run.bystanders.excuse(EVICTED, ADD_WAITS)
    used_before, count = run.target.number("used_memory"), 0
    while run.target.number("used_memory") - used_before < limit / 5:
        run.complete(run.enqueuer("call", batch, "--first", count))
        count += batch
    fail_and_redrive(run)


@drill(variants=SIZES)
def full_of_chains(run: DisqueRun, size: int) -> None:
    """Tasks with successors fill memory until adds are refused. Workers must empty it, and run no task twice."""
    limit = run.choose(full=8 << 20, short=2 << 20)
    run.start_cluster("--maxmemory", limit, size=size)
    run.bystanders.excuse(FULL, EVICTED, ADD_WAITS)
    with run.refusals_expected():
        # No job is as small as 50 bytes, so a refusal comes first.
        run.complete(run.enqueuer("first", limit // 50))
    run.expect_successors()
    check_refusal(run, next((add.error for add in run.ledger.adds if add.error), None))
    run.start_workers("first", "second")


@drill(variants={"frozen-node": True, "full-node": False})
def redrive(run: DisqueRun, is_frozen: bool) -> None:
    """Dead letters of a queue with a TTL of ten seconds are redriven while one node is frozen, or takes no replicas."""
    count, queue = 20, "urgent"
    run.start_cluster()
    node = run.nodes[0]
    node.call("QCONF", "SET", queue, "ttl", "10s")
    run.add_jobs(node, queue, count)
    jobs = node.call("GETJOB", "TIMEOUT", 5000, "COUNT", count, "FROM", queue) or []
    node.call("NACK", *[job_id for _, job_id, _ in jobs], "DEAD")
    run.require(lambda: node.call("QLEN", f"{queue}.dead") == count, "the dead letters")
    run.consume(node, queue)
    with contextlib.ExitStack() as fault:
        if is_frozen:
            run.target.process.freeze()
            fault.callback(run.target.process.thaw)
        else:
            fault.enter_context(memory_filled(run.target, 0.8))
            fault.enter_context(run.incident(Condition.REFUSING_REPLICAS))
        began = time.monotonic()
        node.call("MOVE", f"{queue}.dead")
        if run.wait(lambda: not run.ledger.missing(), 15):
            run.result.first_job = min(run.ledger.run_times[queue]) - began
        if not is_frozen:
            run.hold()
