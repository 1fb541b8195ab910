"""The disk of one node misbehaves."""

import contextlib

from resp import Word

from ..bystanders.excuses import DEMOTED
from ..disque_run import DisqueRun
from ..health import Condition
from ..node import Node
from ..registry import drill
from ..result import Symptom
from ..run import Run

# Many times what a request needs, or the timeout that it carries.
NO_REPLY_SECONDS = 10


@drill(compared=True, disk=True)
def hung_disk(run: Run[Node]) -> None:
    """Every write to one node's disk blocks."""
    disk = run.mount_disk()
    run.start()
    if isinstance(run, DisqueRun):
        run.bystanders.excuse(DEMOTED)
    with run.fault(Condition.DISK_STALLED), disk.hung():
        run.hold()


@drill(disk=True)
def hung_disk_requests(run: DisqueRun) -> None:
    """A node with a hung disk must keep an add's timeout, and go on serving after a PAUSE or ACL SAVE."""
    disk = run.mount_disk()
    for number in range(3):
        run.node_folder(number).mkdir(exist_ok=True)
        (run.node_folder(number) / "users.acl").touch()
    run.start_cluster("--aclfile", "users.acl")
    run.bystanders.excuse(DEMOTED)
    with disk.hung():
        require_reply(run, "ADDJOB", "other", "x", 1000)
        for command in ("PAUSE other out bcast FOR 1h", "ACL SAVE", "ACL LOAD"):
            with run.target.connect() as client:
                # This reply may wait for the disk. The pause leaves the node time to reach the file.
                client.send(*command.split())
                run.sleep(1)
                require_reply(run, "QLEN", "other")


def require_reply(run: DisqueRun, *words: Word) -> None:
    try:
        run.target.error_of(*words, timeout=NO_REPLY_SECONDS)
    except TimeoutError:
        run.result.fail(Symptom.NO_REPLY, f"{words[0]!s} had none after {NO_REPLY_SECONDS} s")


@drill(compared=True, disk=True)
def slow_disk(run: Run[Node]) -> None:
    """Writes to one node's disk take up to two seconds."""
    disk = run.mount_disk()
    run.start()
    with run.fault(Condition.DISK_STALLED, Condition.PEER_LAGGING), disk.slow(stall_seconds=2, pause_seconds=0.02):
        run.hold()


@drill(disk=True)
def full_disk(run: DisqueRun) -> None:
    """Another program takes all free space on one node's disk."""
    disk = run.mount_disk()
    run.start()
    run.bystanders.excuse(DEMOTED)
    with run.fault(Condition.DISK_FULL), disk.full():
        run.hold()


@drill(disk=True)
def nearly_full_disk(run: DisqueRun) -> None:
    """One node's disk is nearly full again and again. That is one incident, so it may disconnect its clients once."""
    disk = run.mount_disk()
    run.start_cluster()
    run.start_load()
    run.bystanders.excuse(DEMOTED)
    with run.fault():
        for _ in range(run.choose(full=10, short=3)):
            with disk.full(spare_bytes=run.target.number("aof_disk_reserve") // 2):
                run.require(lambda: run.target.number("aof_disk_low"), "the node to refuse jobs")
                run.sleep(5)
            run.require(lambda: not run.target.number("aof_disk_low"), "the node to accept jobs")
            run.sleep(1)


@drill(disk=True)
def read_only_disk(run: DisqueRun) -> None:
    """One node's file system turns read-only. The operator drains the node, remounts the disk and restarts it."""
    disk = run.mount_disk()
    run.start()
    run.bystanders.excuse(DEMOTED)
    with run.fault(Condition.DISK_FAILING):
        disk.turn_read_only()
        run.hold()
    check_policy_reply(run)
    check_drain_exit_code(run)
    run.allow_duplicates_of_one_fault()
    run.target.process.kill()
    disk.remount()
    run.restart(run.target)
    run.target.call("CLUSTER", "LEAVING", "no")


def check_policy_reply(run: DisqueRun) -> None:
    error = run.target.error_of("QCONF", "SET", "other", "max-deliveries", 7)
    [(_, value, _)] = run.target.call("QCONF", "GET", "other", "max-deliveries")
    is_set = value == b"7"
    says_set = not error or "The change holds" in error
    if is_set != says_set:
        outcome = "took effect" if is_set else "had no effect"
        run.result.fail(Symptom.MISLEADING, f"QCONF SET {outcome}, but replied {error or 'OK'}")


def check_drain_exit_code(run: DisqueRun) -> None:
    finished = run.target.run_tool("--wait", "60", "--cluster", "drain", run.target.address)
    if finished.returncode == 0 or run.target.call("CLUSTER", "LEAVING") != b"yes":
        return
    if run.wait(lambda: run.target.number("registered_jobs") == 0, 10):
        run.result.fail(Symptom.MISLEADING, f"--cluster drain drained the node, but exited with {finished.returncode}")


@drill()
def failing_rewrite(run: DisqueRun) -> None:
    """One node can append to its AOF, but cannot rewrite it."""
    run.start()
    # A folder in the place of the temporary file makes a rewrite fail. Each attempt may take the next number.
    obstacles = [run.target.folder / f"disque.aof.{number}.base.tmp" for number in range(100)]
    for obstacle in obstacles:
        obstacle.mkdir()
    with run.incident(Condition.REWRITE_FAILING):
        run.target.error_of("BGREWRITEAOF")
        run.require(lambda: b"aof_last_bgrewrite_status:err" in run.target.call("INFO"), "a failed rewrite")
        run.hold()
    for obstacle in obstacles:
        with contextlib.suppress(FileNotFoundError):
            obstacle.rmdir()
    run.target.error_of("BGREWRITEAOF")
