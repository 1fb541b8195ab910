"""Scenarios in which connecting is slow or refused for a while, and calls must still succeed."""

import contextlib
import signal
import socket
from concurrent import futures

import pytest
from processes import PATIENCE, wait_until
from stage import CallFailed, scenario
from test_producers import enqueue_eventually, node_of, seconds_to_fail


def use_slow_dns(stage, **changes):
    stage.start({"mail": {}}, nodes=3)
    stage.new_producer(url=",".join(f"node{n.port}.test:{n.port}" for n in stage.nodes), dns_delay=2, **changes)


@scenario("interpreted")
def test_slow_dns(stage):
    """Each of three names takes longer to resolve than a node may be silent. Even the first call succeeds."""
    use_slow_dns(stage, enqueue_timeout=4.5)
    for _ in range(3):
        stage.enqueue("mail")


@scenario("interpreted")
def test_dns_slower_than_deadline(stage):
    """The first calls fail, but a later one gets the connection that they have begun."""
    use_slow_dns(stage, enqueue_timeout=1)
    enqueue_eventually(stage, "mail")


@scenario("event-loop")
def test_blocked_loop_while_connecting(stage):
    """The producer's event loop blocks beyond the deadline, at various points of its first call. The call succeeds."""
    stage.start({"mail": {}}, enqueue_timeout=2)
    points = (1, 2, 4, 8, 16, 24)
    for iterations in points:
        stage.new_producer()
        stage.call("enqueue_and_block", str(iterations), "3.5", "mail", "mail", "ok")
    assert stage.nodes[0].ask("QLEN", "mail") == len(points)


def start_tenant(stage, connections):
    """Return the address for a user who may have so many connections."""
    tasks = {"mail": {"max_attempts": 1}, "report": {"lease": 4, "max_attempts": 1}, "webhook": {"max_attempts": 2}}
    stage.start(tasks, queue_prefix="shop.", slots=10)
    [node] = stage.nodes
    node.ask("ACL", "SETUSER", "shop", "on", ">secret", "~shop.*", "+@all")
    node.ask("QCONF", "SET", "shop.*", "tenant-max-connections", connections)
    return node.url.replace("//", "//shop:secret@")


@contextlib.contextmanager
def taking_connection(stage):
    with socket.create_connection(("127.0.0.1", stage.nodes[0].port), PATIENCE) as connection:
        connection.sendall(b"AUTH shop secret\r\n")
        assert connection.recv(100) == b"+OK\r\n"
        yield


@scenario("one-connection")
def test_producer_with_one_connection(stage):
    """Without a connection, a call names the tenant's limit. With one, concurrent calls share it."""
    stage.new_producer(url=start_tenant(stage, 1))
    with taking_connection(stage):
        try:
            raise AssertionError(f"{stage.enqueue('mail')} was added beyond the limit")
        except CallFailed as error:
            assert "tenant-max-connections" in str(error) and "password" not in str(error), error
    stage.call("enqueue_at_once", "300", "mail", "mail", "ok")
    assert stage.nodes[0].ask("QLEN", "shop.mail") == 300


@scenario("one-connection")
def test_worker_with_one_connection(stage):
    """A worker waits until its tenant has room for a connection. It renews and acknowledges its jobs on that one."""
    url = start_tenant(stage, 1)
    mails = [stage.enqueue("mail", "sleep:0.5") for _ in range(12)]
    with taking_connection(stage):
        worker = stage.worker(url=url)
        wait_until(lambda: "tenant-max-connections" in worker.log.read_text(), "the log names the limit")
    report = stage.begin("report", "sleep:6")
    stage.finish_once(report, *mails)
    stage.stop(worker)


@scenario("one-client")
def test_retry_with_one_connection(stage):
    """A worker with only one connection retries and dead-letters a job, beside a healthy one."""
    stage.worker(url=start_tenant(stage, 1))
    mail = stage.begin("mail", "hold")
    stage.check_end(stage.enqueue("webhook", "fail"), "failed", starts=2)
    stage.finish_once(mail)


@scenario("results")
def test_result_across_restart(stage):
    """A wait for a result outlasts a restart of the only node. One that ends during the outage fails."""
    stage.start({"mail": {}}, server={"options": ["--appendfsync", "always"]}, enqueue_timeout=1)
    mail = enqueue_eventually(stage, "mail")
    stage.nodes[0].kill()
    seconds_to_fail(lambda: stage.call("await_result", "mail", mail.id, "1"))
    with futures.ThreadPoolExecutor() as threads:
        waiting = threads.submit(stage.call, "await_result", "mail", mail.id, str(PATIENCE))
        assert not futures.wait([waiting], 4).done, f"the wait has ended with {waiting.exception()}"
        stage.nodes[0].start()
        wait_until(lambda: stage.nodes[0].sees(0), "the node is back")
        stage.nodes[0].ask("ACKJOB", mail.id, "RESULT", "7")
        assert waiting.result() == "7"


@scenario("interpreted")
def test_many_calls_at_frozen_node(stage):
    """All calls of a burst that meets a frozen node succeed elsewhere."""
    stage.start({"mail": {}}, nodes=3, enqueue_timeout=PATIENCE / 2)
    node_of(stage, stage.enqueue("mail")).process.send_signal(signal.SIGSTOP)
    stage.call("enqueue_at_once", "2500", "mail", "mail", "ok")


@scenario()
def test_wrong_password(stage):
    """Every node that answers refuses the login. The first call says so, and the worker exits."""
    stage.start({}, nodes=3, enqueue_timeout=10 * PATIENCE)
    stage.nodes[0].kill()
    url = f"disque://nobody:wrong@{','.join(node.address for node in stage.nodes)}"
    stage.new_producer(url=url)
    with pytest.raises(CallFailed, match="invalid username-password"):
        stage.enqueue("probe")
    assert stage.worker(url=url, waits=False).wait(PATIENCE) != 0


@scenario()
def test_client_without_tls(stage):
    """The error at a TLS port names the remedy."""
    stage.start({}, server={"tls": True})
    stage.new_producer(url=f"disque://{stage.nodes[0].address}")
    with pytest.raises(CallFailed, match=r"TLS.*disques://"):
        stage.enqueue("probe")
