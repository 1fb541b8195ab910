"""Runs examples/workers/spring and the guide's lines for Spring Boot in the application of ../java."""

import contextlib
import json
import re
import shutil
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
from deployment import FAULTS, ask, connections
from incidents.processes import Process
from libraries import CLIENTS, EXAMPLES, JAVA, JAVA_BUILDS, ROOT, compile_java
from processes import PATIENCE, wait_until

GUIDE = (ROOT / "docs/guides/clients.md").read_text()
# The network is private, so this port is free.
ADDRESS = "http://127.0.0.1:8080"
# More than the pool's default.
WORKERS = 9


def block(fence):
    return re.search(rf"^```{fence}\n(.*?)^```", GUIDE, re.M | re.S)[1]


@pytest.fixture(scope="session")
def classes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("spring")
    shutil.copy(CLIENTS / "java/Application.java", folder)
    shutil.copytree(EXAMPLES / "spring", folder, dirs_exist_ok=True)
    (folder / "application.properties").write_text(block("properties"))
    return compile_java(folder, JAVA_BUILDS / "spring/target/dependency")


def request(path, body=None):
    message = urllib.request.Request(ADDRESS + path, body, {"Content-Type": "application/json"})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(message, timeout=PATIENCE) as response:
        return json.load(response)


def call(*words):
    return request("/call", json.dumps(words).encode())["reply"]


def attempt(function, *arguments):
    with contextlib.suppress(OSError):
        return function(*arguments)


def start(cluster, classes, *options):
    master = cluster.start()
    # The example's worker takes the jobs of the other queue.
    for node in cluster.nodes:
        ask(node, "ACL", "SETUSER", "mailer", "~mine")
    # The hardest case is that the first sentinel fails together with the master.
    sentinels = ",".join(node.address for node in [master, *cluster.others(master)])
    words = [*JAVA, "-cp", classes, "example.Application", f"--disque.nodes={sentinels}", *options]
    cluster.application = cluster.launch(Process(words, cluster.folder / "spring.log", {"DISQUE_PASSWORD": "right"}))
    wait_until(lambda: attempt(call, "PING"), "the application runs")
    return master


def test_replies_are_decoded_and_the_health_check_passes_without_a_redis(cluster, classes):
    start(cluster, classes, "--management.health.redis.enabled=false")
    assert request("/actuator/health")["status"] == "UP"
    assert call("GETJOB", "TIMEOUT", "10", "FROM", "mine") is None
    first, second = (call("ADDJOB", "mine", body, "2000", "ATTR", "a", "b") for body in ("größe ✓", "x"))
    assert call("GETJOB", "COUNT", "2", "WITHATTRS", "WITHTOKEN", "FROM", "mine") == [
        ["mine", first, "größe ✓", "token", 1, "attributes", ["a", "b"]],
        ["mine", second, "x", "token", 1, "attributes", ["a", "b"]],
    ]
    assert call("ACKJOB", first, "TOKEN", "1") == 1


def test_the_application_keeps_its_own_redis(cluster, classes):
    start(cluster, classes, "--spring.data.redis.host=cache")
    assert request("/redis") == {"reply": "cache"}


def test_a_deploy_lets_the_worker_finish_its_job_and_acknowledge_it(cluster, classes):
    master = start(cluster, classes)
    application = cluster.application
    failing = ask(master, "ADDJOB", "emails", "fail", 0, "MAXDELIVERIES", 1, "KEEP", "1h")
    job = ask(master, "ADDJOB", "emails", "wait", 0, "KEEP", "1h")
    wait_until(lambda: "sending wait" in application.log.read_text(), "the job runs")
    application.stop()
    assert [row[2] for row in ask(master, "WAITJOB", "TIMEOUT", 1, failing, job)] == [b"dead", b"acknowledged"]


def test_the_worker_survives_an_error(cluster, classes):
    master = start(cluster, classes)
    jobs = [ask(master, "ADDJOB", "emails", body, 0, "MAXDELIVERIES", 1, "KEEP", "1h") for body in ("bug", "fail")]
    assert [row[2] for row in ask(master, "WAITJOB", "TIMEOUT", PATIENCE * 500, *jobs)] == [b"dead", b"dead"]


def test_blocked_workers_hold_up_no_other_command(cluster, classes):
    master = start(cluster, classes, f"--disque.timeout={PATIENCE}s")
    with ThreadPoolExecutor(WORKERS) as threads:
        fetches = [threads.submit(call, "GETJOB", "FROM", "mine") for _ in range(WORKERS)]
        # The example's worker has one more.
        wait_until(lambda: len(connections(master, "getjob")) > WORKERS, "each worker waits on its own connection")
        jobs = {call("ADDJOB", "mine", "x", "2000") for _ in fetches}
        assert {fetch.result()[0][1] for fetch in fetches} == jobs


@pytest.mark.parametrize("fault", [*FAULTS, "remove"])
def test_the_application_moves(cluster, classes, fault):
    def adds_elsewhere():
        job = attempt(call, "ADDJOB", "mine", "x", "2000")
        return job and cluster.creator_of(job) is not master

    master = start(cluster, classes)
    assert not adds_elsewhere()
    cluster.hit(master, fault)
    wait_until(adds_elsewhere, "the application has moved")
