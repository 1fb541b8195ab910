"""Each scenario ends in the same way on both brokers, or the guide states the difference."""

import signal
import time

import pytest
from celery import chain, chord
from celery.exceptions import TaskRevokedError
from installations import ROOT
from processes import PATIENCE, wait_until

DIFFERENCES = (ROOT / "clients/python/celery.md").read_text().partition("## Differences from Redis")[2]
NAMES = [f"t{number}" for number in range(8)]
#: Seconds for which the server keeps a control command, and a little more.
BEYOND_EXPIRY = 50

on_disque = pytest.mark.parametrize("site", ["disque"], indirect=True)


def difference(site, sentence, *, valkey, disque):
    """The expected result on this broker. The guide must contain the text `sentence`."""
    assert sentence in DIFFERENCES
    return valkey if site.broker == "valkey" else disque


def start_behind_a_running_task(site, pool):
    """Return the worker, which runs `first`, and the results of the tasks that waited with it in the queue."""
    site.send("wait", "first")
    results = [site.send("note", name) for name in NAMES]
    worker = site.celery(site.worker_url, "worker", "-P", pool, "-c", "1", "-l", "info", "--without-mingle")
    site.wait_for("first")
    return worker, results


def test_canvas_retries_countdown_and_expiry(site, pool):
    site.work(pool)
    task = site.app.signature
    assert chain(task("double", [1]), task("double"), app=site.app)().get(PATIENCE) == 4
    assert chord([task("double", [number]) for number in range(5)], app=site.app)(task("total")).get(PATIENCE) == 20
    assert site.send("flaky", "flaky").get(PATIENCE) == 2
    with pytest.raises(TaskRevokedError):
        site.send("note", "expired", countdown=0.2, expires=0.1).get(PATIENCE)
    site.send("note", "never", countdown=600)
    assert site.finish() == ["flaky"] * 3


def test_a_worker_starts_no_task_after_sigterm(site, pool):
    worker, _ = start_behind_a_running_task(site, pool)
    worker.terminate()
    wait_until(lambda: "Warm shutdown" in worker.log(), "the worker has the signal")
    if pool == "threads":
        wait_until((site.state / "pool-stopped").exists, "its pool starts no more tasks")
    site.open_gate()
    assert worker.wait(PATIENCE) == 0
    # On either broker, gevent's consumer is already waiting with the next task, and reads one more as it stops.
    assert set(site.runs()) <= {"first", *(NAMES[:2] if pool == "gevent" else [])}
    site.work("solo")
    site.wait_for(*NAMES)
    assert sorted(site.finish()) == ["first", *NAMES]


@pytest.mark.parametrize(
    ("pool", "seconds"), [("prefork", 0), ("threads", 0), ("gevent", 0), ("solo", 0), ("solo", BEYOND_EXPIRY)]
)
def test_tasks_that_are_revoked_behind_a_running_one_do_not_start(site, pool, seconds):
    worker, results = start_behind_a_running_task(site, pool)
    if pool == "gevent":
        wait_until(lambda: site.app.control.ping(limit=1), "its greenlet for control commands runs")
    # Another command comes first, so that the revocation cannot be the reply to a fetch that was already open.
    site.app.control.revoke("other")
    site.app.control.revoke([result.id for result in results])
    if pool == "solo":
        wait_until(site.has_passed_on_commands, "the worker's process has the commands")
        time.sleep(seconds)
    else:
        wait_until(lambda: results[-1].id in worker.log(), "the worker has the revocation")
    site.open_gate()
    # On either broker, these pools do not take back a task that they have accepted.
    assert set(site.finish()) <= {"first", *NAMES[: {"threads": 4, "gevent": 1}.get(pool, 0)]}


@pytest.mark.parametrize(("multiplier", "left"), [(4, NAMES[3:]), (1, NAMES)], ids=["default", "no prefetch"])
def test_a_busy_solo_worker_leaves_tasks_to_another(site, multiplier, left):
    site.configure(worker_prefetch_multiplier=multiplier)
    start_behind_a_running_task(site, "solo")
    site.work("solo", name="b")
    assert site.finish()[1:] == difference(site, "A solo worker reserves", valkey=NAMES, disque=left)


def test_workers_with_the_same_name_each_get_all_commands(site, pool):
    workers = [site.work(pool), site.work(pool)]
    marks = [f"revoked: id-{number}\n" for number in range(6)]
    for number in range(6):
        site.app.control.revoke(f"id-{number}")
    wait_until(lambda: all(mark in worker.log() for worker in workers for mark in marks), "both have all")
    site.app.control.shutdown()
    for worker in workers:
        wait_until(lambda worker=worker: "Got shutdown from remote" in worker.log(), "it shuts down")


def test_a_worker_gets_no_command_from_before_its_start(site, pool):
    worker = site.work(pool)
    worker.terminate()
    worker.wait(PATIENCE)
    site.app.control.shutdown()
    worker = site.work(pool)
    assert site.send("note", "a").get(PATIENCE) == "a"
    assert "Got shutdown" not in worker.log()


def test_consumers_can_be_added_and_cancelled(site, pool):
    site.work(pool)
    assert site.app.control.add_consumer("extra", reply=True, limit=1, timeout=PATIENCE)
    assert site.send("note", "a", queue="extra").get(PATIENCE) == "a"
    assert site.app.control.cancel_consumer("extra", reply=True, limit=1, timeout=PATIENCE)

    def active_queues():
        [queues] = site.app.control.inspect(limit=1, timeout=PATIENCE).active_queues().values()
        return [queue["name"] for queue in queues]

    # The worker replies first, and cancels the consumer in a later iteration of its loop.
    wait_until(lambda: active_queues() == ["celery"], "the consumer is cancelled")


def test_priority_orders_the_tasks_of_one_queue(site, pool):
    for name, priority in [("low", 9), ("middle", 3), ("urgent", 0)]:
        site.send("note", name, priority=priority)
    site.work(pool)
    site.wait_for("low", "middle", "urgent")
    assert site.runs() == ["urgent", "middle", "low"]


def test_priority_across_queues(site):
    # From another node, either queue's tasks could arrive first.
    site.configure(broker_url=site.worker_url)
    for number in range(3):
        site.send("note", f"low{number}", queue="a", priority=9)
        site.send("note", f"urgent{number}", queue="b", priority=0)
    site.work("solo", "-Q", "a,b")
    wait_until(lambda: len(site.runs()) == 6, "all have run")
    are_urgent_first = all(name.startswith("urgent") for name in site.runs()[:3])
    assert are_urgent_first == difference(site, "orders the tasks within each queue", valkey=True, disque=False)


def test_a_rejected_task_runs_again(site, pool):
    site.work(pool)
    site.send("reject", "rejected")
    wait_until(lambda: site.runs() == ["rejected"] * 2, "it has run again")


def test_a_rejected_task_backs_off(site):
    for node in site.nodes:
        node.ask("QCONF", "SET", "celery", "backoff", "1h")
    site.work("solo")
    site.send("reject", "rejected")
    site.wait_for("rejected")
    site.send("note", "next")
    site.wait_for("next")
    assert site.finish().count("rejected") == difference(site, "`Reject(requeue=True)`", valkey=2, disque=1)


def test_the_task_of_a_killed_worker_does_not_run_again(site, pool):
    site.configure(broker_transport_options={"retry": 1})
    worker = site.work(pool)
    site.send("wait", "first")
    site.wait_for("first")
    if site.nodes:
        wait_until(lambda: "Started:" in repr(jobs_of(site, "celery")), "its start is recorded")
    worker.kill()
    site.open_gate()
    site.work("solo", name="b")
    letters = difference(site, "is [dead-lettered](#interrupted-tasks)", valkey=0, disque=1)
    wait_until(lambda: len(jobs_of(site, "celery.dead")) == letters, "disque has a dead letter")
    assert site.finish() == ["first"]


def jobs_of(site, queue):
    return site.nodes[0].ask("JSCAN", "BUSYLOOP", "QUEUE", queue, "REPLY", "all")[1] if site.nodes else []


def test_a_call_that_blocks_a_gevent_worker_makes_no_task_run_twice(site):
    lease = 3
    site.configure(task_acks_late=True, broker_transport_options={"retry": lease})
    site.work("gevent")
    site.send("wait", "first", True)
    site.wait_for("first")
    other = site.work("solo", name="b")
    time.sleep(2 * lease)
    assert site.runs() == ["first"]
    site.open_gate()
    other.terminate()
    assert site.finish() == ["first"]


@on_disque
@pytest.mark.parametrize(
    ("pool", "silent"), [("prefork", 2), ("prefork", 0), ("threads", 1), ("gevent", 0), ("gevent", 2), ("solo", 2)]
)
def test_a_worker_answers_pings_and_runs_tasks_beside_a_silent_node(site, pool, silent):
    """Node 0 is the worker's, and node 1 the client's."""
    site.work(pool)
    site.nodes[silent].process.send_signal(signal.SIGSTOP)
    wait_until(lambda: b"100" in [row[3] for row in site.nodes[silent - 1].ask("HELLO")[2:]], "it is marked as failed")
    # The ping has its default timeout of one second, which a busy machine can exceed.
    wait_until(lambda: site.command("inspect", "ping", "-d", "a@host"), "a new process gets a reply")
    assert site.send("note", "a").get(PATIENCE) == "a"
