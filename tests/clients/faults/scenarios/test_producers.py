"""Scenarios in which the cluster is the culprit, and a producer must neither hang nor add a job twice."""

import contextlib
import signal
import socket
import threading
import time

from lossy_proxy import LossyProxy
from processes import wait_until
from stage import CallFailed, scenario

#: The seconds that a call with a deadline of one second may take on a busy machine. Without a deadline it takes 40.
SLOWEST_CALL = 8
#: If these calls each waited for their deadline, they would take twice as long as they may.
LATER_CALLS = 2 * SLOWEST_CALL


def seconds_to_fail(call, times=1):
    began = time.monotonic()
    for _ in range(times):
        with contextlib.suppress(CallFailed):
            call()
            raise AssertionError("a call has succeeded without a cluster")
        seconds = time.monotonic() - began
        assert seconds < SLOWEST_CALL, f"{times} calls have taken at least {seconds:.1f} s to fail"
    return seconds


def enqueue_eventually(stage, task, *steps):
    def attempt():
        with contextlib.suppress(CallFailed):
            return stage.enqueue(task, *steps)

    return wait_until(attempt, "an enqueue succeeds")


def check_one_job_each(stage, jobs):
    """Run all jobs. A job may be delivered again after a fault, but no call may have added two."""
    stage.worker()
    for job in jobs:
        stage.wait("done", job)
    wait_until(lambda: not any(node.unfinished("mail") for node in stage.nodes), "no job is left")
    for job in jobs:
        ids = {event.detail for event in stage.events("started", job)}
        assert ids == {job.id}, f"the call that returned {job.id} has added {ids}"


def lose_cluster(stage, fault, server=None):
    stage.start({"mail": {}, "report": {}}, nodes=3, server=server, enqueue_timeout=1)
    stage.worker()
    report, mail = enqueue_eventually(stage, "report", "hold"), enqueue_eventually(stage, "mail")
    stage.wait("started", report)
    for node in stage.nodes:
        node.process.send_signal(signal.SIGSTOP)
    with fault():
        first = seconds_to_fail(lambda: stage.enqueue("mail"))
        later = seconds_to_fail(lambda: stage.enqueue("mail"), LATER_CALLS)
        stage.new_producer()
        stage.call("ping")
        status = seconds_to_fail(lambda: stage.state(mail))
    for node in stage.nodes:
        node.process.send_signal(signal.SIGCONT)
    stage.wait("done", enqueue_eventually(stage, "mail"))
    stage.release(report)
    stage.wait("done", report)
    print(f"the first call took {first:.1f} s, the next {LATER_CALLS} {later:.1f} s, a status {status:.1f} s")


@scenario()
def test_frozen_cluster(stage):
    """Calls fail at their deadline, and the next ones at once. A running job finishes, and calls work again later."""
    lose_cluster(stage, contextlib.nullcontext)


@scenario()
def test_dropped_packets(stage):
    """The same if no connection can be opened: Linux drops the packets for a port whose backlog is full."""

    @contextlib.contextmanager
    def fill_backlogs():
        with contextlib.ExitStack() as connections:
            for node in stage.nodes:
                with contextlib.suppress(TimeoutError):
                    while True:
                        connections.enter_context(socket.create_connection(("127.0.0.1", node.port), 0.2))
            yield

    lose_cluster(stage, fill_backlogs, {"options": ["--tcp-backlog", "16"]})


def node_of(stage, job):
    """Return the node that has created a job. Its ID begins with that of the node."""
    prefix = job.id[2:10].encode()
    return next(node for node in stage.nodes if node.ask("HELLO")[1].startswith(prefix))


@scenario()
def test_frozen_node(stage):
    """The call that meets a frozen node succeeds elsewhere. That node adds no second job when it wakes up."""
    stage.start({"mail": {}}, nodes=3)
    jobs = [stage.enqueue("mail")]
    node = node_of(stage, jobs[0])
    node.process.send_signal(signal.SIGSTOP)
    began = time.monotonic()
    jobs.append(stage.enqueue("mail"))
    seconds = time.monotonic() - began
    assert seconds < SLOWEST_CALL, f"the call has taken {seconds:.1f} s"
    jobs += [stage.enqueue("mail") for _ in range(3)]
    node.process.send_signal(signal.SIGCONT)
    wait_until(lambda: all(node.sees(2) for node in stage.nodes), "the node is back")
    check_one_job_each(stage, jobs)
    print(f"the call took {seconds:.1f} s")


@scenario()
def test_rolling_restart(stage):
    """Every call succeeds while each node restarts in turn, and adds one job."""
    stage.start({"mail": {}}, nodes=3)
    jobs, errors, stop = [], [], threading.Event()

    def produce():
        while not stop.wait(0.02):
            try:
                jobs.append(stage.enqueue("mail"))
            except Exception as error:
                errors.append(error)

    def wait_for_calls():
        count = len(jobs) + 3
        wait_until(lambda: len(jobs) >= count or errors, "calls succeed")

    producer = threading.Thread(target=produce)
    producer.start()
    try:
        for node in stage.nodes:
            wait_for_calls()
            # The pause makes sure that a request is under way when the node gets the signal to end.
            node.process.send_signal(signal.SIGSTOP)
            time.sleep(0.2)
            node.process.terminate()
            node.process.send_signal(signal.SIGCONT)
            node.process.wait()
            node.start()
            wait_until(lambda: all(node.sees(2) for node in stage.nodes), "the node is back")
        wait_for_calls()
    finally:
        stop.set()
        producer.join()
    assert not errors, errors
    check_one_job_each(stage, jobs)
    print(f"{len(jobs)} calls")


@scenario(short=True)
def test_lost_reply(stage):
    """A call whose reply is lost is resent, and adds one job. Two calls with equal arguments still add two."""
    stage.start({"mail": {}}, server={"is_hidden": True})
    proxy = stage.enter_context(LossyProxy(stage.nodes[0].port))
    stage.new_producer(url=proxy.url)
    twins = [stage.enqueue("probe", name="twin") for _ in range(2)]
    proxy.loses_next_id = True
    job = stage.enqueue("mail")
    assert not proxy.loses_next_id, "no reply was lost"
    check_one_job_each(stage, [job])
    stage.wait("done", twins[0], 2)
    assert twins[0].id != twins[1].id


@scenario()
def test_node_without_peers(stage):
    """The producer and the worker leave a node that they reach, but that has lost its peers."""
    stage.start({"mail": {}, "report": {}}, nodes=3)
    stage.worker()
    report = stage.begin("report", "hold")
    cut_off = node_of(stage, report)
    healthy = next(node for node in stage.nodes if node is not cut_off)
    is_expected = cut_off is stage.nodes[0] or "sentinel" in stage.kind.features
    assert is_expected, "the producer does not use the node that it was given"
    wait_until(lambda: cut_off.blocked_clients("mail"), "the worker waits at that node too")
    # With a secret that the others lack, the node closes its links and can open no new ones.
    cut_off.ask("CONFIG", "SET", "cluster-secret", "0123456789abcdef" * 4, "cluster-auth", "required")
    began = time.monotonic()
    job = enqueue_eventually(stage, "mail")
    added = time.monotonic() - began
    assert healthy.ask("SHOW", job.id) or stage.events("done", job), "the job is only at the node without peers"
    stage.wait("done", job)
    done = time.monotonic() - began
    for _ in range(5):
        stage.wait("done", stage.enqueue("mail"))
    stage.release(report)
    stage.wait("done", report)
    print(f"added after {added:.1f} s, done after {done:.1f} s")


@scenario("prepared")
def test_uncommitted_job(stage):
    """A prepared job that is not committed says so, while a job beside it waits for a worker."""
    stage.start({"mail": {}})
    prepared, plain = stage.enqueue("mail", command="prepare"), stage.enqueue("mail")
    assert stage.state(plain) == "waiting"
    assert stage.state(prepared) == "prepared", stage.state(prepared)
