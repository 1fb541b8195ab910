"""The machines of a zone vanish, or a node moves to another address."""

import time

from .. import health
from ..network_run import NetworkRun
from ..registry import drill
from ..result import Symptom
from .membership import remove, report_failure

# How long `disque --cluster` waits for a connection.
CONNECT_SECONDS = 5
# A node resolves its seeds at least every 30 s, and gives a handshake up after 15 s.
RESOLVE_SECONDS = 50


@drill(network=True)
def lost_zone(run: NetworkRun) -> None:
    """One of three zones with three nodes each vanishes. No job may be lost, and the check waits for them only once."""
    run.start_cluster(size=9)
    set_zones(run, "aaabbbccc")
    for node in run.nodes:
        run.add_jobs(node, "backlog", 300)
    lost_ids = [node.call("CLUSTER", "MYID").decode() for node in run.nodes[-3:]]
    for _ in lost_ids:
        run.network.unplug(len(run.nodes) - 1)
        run.nodes.pop().process.kill()
    run.consume(run.nodes[0], "backlog")
    began = time.monotonic()
    health.check(run.nodes[0])
    seconds = time.monotonic() - began
    run.result.notes.append(f"the check took {seconds:.1f} s")
    if seconds > 2 * CONNECT_SECONDS:
        run.result.fail(Symptom.TOOL_FAILED, "the check waited for each vanished node in turn")
    if not run.wait_for_progress(lambda: len(run.ledger.missing())):
        run.result.fail(Symptom.STALLED, f"{len(run.ledger.missing())} jobs had not run before --cluster remove")
    # A node cannot be removed while another one is neither reachable nor marked as failed.
    run.require(lambda: run.nodes[0].call("CLUSTER", "NODES").count(b" fail ") == len(lost_ids), "the failure marks")
    remove(run, *lost_ids)


def set_zones(run: NetworkRun, zones: str) -> None:
    """`zones` has a letter for each node."""
    for node, zone in zip(run.nodes, zones, strict=True):
        if error := node.error_of("CONFIG", "SET", "cluster-zone", zone):
            run.result.notes = [f"the nodes have no zones: {error}"]
    # Every node must have heard of the zones, for which it pings each other one.
    run.sleep(3)
    # The bystanders' earlier jobs need their second zone.
    if (finished := health.wait_until_safe(run.nodes[0])).returncode != 0:
        report_failure(run, "wait", finished)


@drill(network=True)
def new_address(run: NetworkRun) -> None:
    """A node returns at a new address, and its name follows later. The check must then pass."""
    run.start_cluster()
    run.add_jobs(run.target, "backlog", 100)
    run.target.process.stop()
    run.network.readdress(2)
    run.target.host = run.network.addresses[2]
    run.restart(run.target)
    run.add_jobs(run.target, "backlog", 100)
    run.sleep(run.choose(full=30, short=5))
    run.network.update_names()
    began = time.monotonic()
    run.consume(run.nodes[0], "backlog")
    # The check passes for a moment between two attempts at a handshake, so it must keep passing for longer.
    failed_at = began
    while time.monotonic() - failed_at < 20:
        if trouble := health.remaining_trouble(run.nodes):
            failed_at = time.monotonic()
            if failed_at - began > RESOLVE_SECONDS:
                run.result.fail(Symptom.NOT_CLEARED, f"after {RESOLVE_SECONDS} s: {trouble}")
                return
        run.sleep(1)
    run.result.notes.append(f"the check failed for {failed_at - began:.0f} s after the name was updated")
