"""Nodes are replaced or removed."""

import subprocess
from collections.abc import Callable

from .. import health
from ..bystanders.excuses import DEMOTED, NOT_REPAIRED
from ..disque_run import DisqueRun
from ..health import Condition
from ..node import DisqueNode
from ..processes import DrillError
from ..registry import drill
from ..result import Symptom

BACKLOG = "backlog"
BACKLOG_JOBS = 300


@drill()
def empty_disk(run: DisqueRun) -> None:
    """A node is killed, and returns at once with an empty disk."""
    run.start()
    run.add_jobs(run.target, BACKLOG, BACKLOG_JOBS)
    with run.incident(Condition.PEER_REPLACED, Condition.UNDER_REPLICATED, is_brief=True):
        former_id = replace(run, run.target)
        run.hold()
    run.require_replicas(BACKLOG)
    # The jobs must arrive before the operator does anything.
    run.consume(run.nodes[0], BACKLOG)
    if not run.wait(lambda: not run.ledger.missing(BACKLOG), run.recovery_seconds):
        run.result.fail(Symptom.STALLED, f"{len(run.ledger.missing(BACKLOG))} jobs waited for --cluster remove")
    remove(run, former_id)


@drill()
def empty_disk_no_seeds(run: DisqueRun) -> None:
    """In a cluster that CLUSTER MEET has formed, a node returns with an empty disk, and is added only later."""
    run.has_seeds = False
    run.start_cluster()
    run.add_jobs(run.target, BACKLOG, BACKLOG_JOBS)
    former_id = replace(run, run.target)
    # This exceeds `cluster-node-timeout`, after which the others no longer count on the former node.
    run.sleep(20)
    run.bystanders.require_round()
    finished = run.target.run_tool("--cluster", "add", run.target.address, run.nodes[0].address)
    if finished.returncode != 0:
        report_failure(run, "add", finished)
    run.require_replicas(BACKLOG)
    remove(run, former_id)
    run.consume(run.nodes[0], BACKLOG)


@drill()
def replace_all_pause(run: DisqueRun) -> None:
    """All three nodes are replaced by empty ones, 30 seconds apart."""

    def pause(_: DisqueNode) -> bool:
        run.sleep(run.choose(full=30, short=20))
        return True

    replace_all(run, pause)


@drill()
def replace_all_wait(run: DisqueRun) -> None:
    """All three nodes are replaced by empty ones, each as soon as `disque --cluster wait` allows it."""

    def wait(replacement: DisqueNode) -> bool:
        try:
            finished = health.wait_until_safe(replacement)
        except DrillError as error:
            run.result.fail(Symptom.TOOL_FAILED, str(error))
            return False
        if finished.returncode != 0:
            report_failure(run, "wait", finished)
        return finished.returncode == 0

    replace_all(run, wait)


def replace_all(run: DisqueRun, may_continue: Callable[[DisqueNode], bool]) -> None:
    run.start_cluster()
    run.start_load()
    run.bystanders.excuse(NOT_REPAIRED)
    run.add_jobs(run.nodes[0], BACKLOG, run.choose(full=20_000, short=BACKLOG_JOBS))
    former_ids = []
    with run.incident(Condition.PEER_REPLACED, Condition.UNDER_REPLICATED, is_brief=True):
        for node in run.nodes:
            former_ids.append(replace(run, node))
            if node is not run.nodes[-1] and not may_continue(node):
                break
    run.require_replicas(BACKLOG)
    remove(run, *former_ids)
    run.consume(run.nodes[0], BACKLOG)


def replace(run: DisqueRun, node: DisqueNode) -> str:
    """Kills a node and starts an empty one at its address. Returns the ID that it had."""
    former_id: str = node.call("CLUSTER", "MYID").decode()
    run.allow_duplicates_of_one_fault()
    with run.outage(node):
        node.process.kill()
        node.erase()
        run.restart(node)
        run.require(lambda: node.number("cluster_unmet_seeds") == 0, "the new node to meet the others")
    return former_id


def remove(run: DisqueRun, *node_ids: str) -> None:
    """Makes the running nodes forget nodes that are gone, unless they have done so by themselves."""

    def nodes_that_know(node_id: str) -> list[DisqueNode]:
        return [node for node in run.nodes if node.is_ready() and node_id.encode() in node.call("CLUSTER", "NODES")]

    for node_id in node_ids:
        for node in nodes_that_know(node_id)[:1]:
            finished = node.run_tool("--host", node.address, "--cluster", "remove", node_id)
            if finished.returncode != 0:
                report_failure(run, "remove", finished)
                for other in nodes_that_know(node_id):
                    other.call("CLUSTER", "FORGET", node_id)


def report_failure(run: DisqueRun, action: str, finished: subprocess.CompletedProcess[str]) -> None:
    message = (finished.stderr or finished.stdout).partition("\n")[0]
    run.result.fail(Symptom.TOOL_FAILED, f"--cluster {action} exited with {finished.returncode}: {message}")


@drill()
def removed_node_boots(run: DisqueRun) -> None:
    """A node is killed and removed, its jobs are finished, and then it boots again with its old disk."""
    run.start_cluster()
    removed = run.target
    run.bystanders.excuse(DEMOTED)
    run.add_jobs(removed, BACKLOG, BACKLOG_JOBS)
    removed_id = removed.call("CLUSTER", "MYID").decode()
    removed.process.kill()
    remove(run, removed_id)
    run.consume(run.nodes[0], BACKLOG)
    run.require(lambda: not run.ledger.missing(), "the backlog")
    run.consume(removed, BACKLOG)
    with run.incident(Condition.REMOVED, entry=removed):
        removed.process.start()
        run.hold()
    removed.process.kill()
    run.nodes.remove(removed)
