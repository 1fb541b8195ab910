"""The machines of a zone vanish, or a node moves to another address."""

import contextlib
import itertools
import threading
import time

from .. import health
from ..ledger import body_of
from ..network_run import NetworkRun
from ..node import REQUEST_ERRORS
from ..registry import drill
from ..result import Symptom
from .membership import remove, report_failure
from .nodes import stall_briefly

# A zone "waits a second for a silent zone" before it confirms jobs alone (docs/operations/cluster.md, "Zones"). That
# second may have begun with a message that was under way at the cut.
ZONE_WAIT_SECONDS = 0.8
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
    remove_lost(run, lost_ids)


def remove_lost(run: NetworkRun, lost_ids: list[str]) -> None:
    # A node cannot be removed while another one is neither reachable nor marked as failed.
    run.require(lambda: run.nodes[0].call("CLUSTER", "NODES").count(b" fail ") == len(lost_ids), "the failure marks")
    remove(run, *lost_ids)


@drill(network=True)
def cut_off_zone(run: NetworkRun) -> None:
    """Five nodes are in three zones. A producer's zone of two is cut off, and dies within a second."""
    run.start_cluster(size=5)
    set_zones(run, "aabcc")
    lost_ids = [node.call("CLUSTER", "MYID").decode() for node in run.nodes[-2:]]
    run.add_jobs(run.target, "backlog", 100)
    with run.target.connect() as client:
        began, port = time.monotonic(), run.target.port
        run.network.partition([3, 4], [0, 1, 2])

        def record_confirmations() -> None:
            with contextlib.suppress(*REQUEST_ERRORS):
                for number in itertools.count():
                    client.receive()
                    if time.monotonic() - began < ZONE_WAIT_SECONDS:
                        run.recorder.add(f"isolated-{number}", began, port)

        reader = threading.Thread(target=record_confirmations, daemon=True)
        reader.start()
        sent = 0
        while time.monotonic() - began < ZONE_WAIT_SECONDS:
            client.send("ADDJOB", "backlog", body_of(f"isolated-{sent}"), 5000)
            sent += 1
            time.sleep(0.005)
        for _ in lost_ids:
            run.nodes.pop().process.kill()
        reader.join()
    run.result.notes.append(f"the zone confirmed {len(run.ledger.confirmed('isolated'))} of {sent} jobs alone")
    run.consume(run.nodes[0], "backlog")
    remove_lost(run, lost_ids)


@drill(network=True)
def brief_stalls_zones(run: NetworkRun) -> None:
    """Five nodes are in three zones. The one that is alone in its zone stops for 0.1 to 0.5 s at a time."""
    run.start_cluster(size=5)
    set_zones(run, "aabbc")
    run.start_load()
    stall_briefly(run)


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
