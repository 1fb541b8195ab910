"""What the examples do besides failing over."""

import json
import os
import re
import signal

import pytest
from deployment import LEASE_SECONDS, PROGRAMS, ask
from incidents.node import fields
from libraries import VARIANTS
from processes import PATIENCE, wait_until

# The examples pause for 0.2 seconds between two tries.
TRIES_FOR_A_FETCH, TRIES_FOR_A_REPORT = 12, 52


@pytest.fixture(params=VARIANTS)
def library(request):
    return request.param


@pytest.fixture
def node(cluster):
    return cluster.start([PROGRAMS])


def add(node, **mail):
    return ask(node, "ADDJOB", "emails", json.dumps(mail), 0, "MAXDELIVERIES", 2, "KEEP", "1h").decode()


def outcome(node, job):
    return ask(node, "WAITJOB", "TIMEOUT", PATIENCE * 900, job)[0][2]


def test_a_failing_job_is_retried_and_dead_lettered_with_its_error(node, app):
    app.start(node)
    failing, healthy = add(node, to="bob@down.example"), add(node, to="alice")
    assert (outcome(node, failing), outcome(node, healthy)) == (b"dead", b"acknowledged")
    assert app.started().count((failing, "bob@down.example")) == 2
    [letter] = ask(node, "JSCAN", "BUSYLOOP", "QUEUE", "emails.dead", "REPLY", "all")[1]
    assert b"the mail server is down" in fields(letter)["last-error"]


def test_the_worker_survives_whatever_a_job_throws(node, app):
    app.start(node)
    jobs = [add(node, to=to) for to in ("bug", "odd", "alice")]
    assert [outcome(node, job) for job in jobs] == [b"dead", b"dead", b"acknowledged"]
    letters = ask(node, "JSCAN", "BUSYLOOP", "QUEUE", "emails.dead", "REPLY", "all")[1]
    errors = {json.loads(letter["body"])["to"]: letter["last-error"] for letter in map(fields, letters)}
    assert b"not implemented" in errors["bug"]
    assert len(app.started()) == 5


def test_the_worker_survives_a_body_that_is_not_text(node, app):
    app.start(node)
    job = ask(node, "ADDJOB", "emails", b"\xff", 0, "MAXDELIVERIES", 1, "KEEP", "1h")
    assert (outcome(node, job), outcome(node, add(node, to="alice"))) == (b"dead", b"acknowledged")


def test_the_worker_declares_its_queue_before_its_first_job_and_repeats_that(node, app):
    job = ask(node, "ADDJOB", "emails", json.dumps({"to": "bob@down.example"}), 0)
    app.start(node)
    wait_until(app.started, "the job runs")
    assert fields(ask(node, "SHOW", job))["delivery-limit"] == 20
    wait_until(lambda: re.search(rb"cmdstat_declare:calls=(?!1,)", ask(node, "INFO", "commandstats")), "it is repeated")


def test_a_job_is_acknowledged_after_its_lease_has_ended(node, app):
    app.start(node)
    job = ask(node, "ADDJOB", "emails", json.dumps({"to": "judy", "seconds": 3}), 0, "KEEP", "1h").decode()
    wait_until(app.started, "the job runs")
    # This ends the lease, and gives the job to another worker, which makes the token outdated.
    ask(node, "ENQUEUE", job)
    assert ask(node, "GETJOB", "NOHANG", "LEASE", "1h", "FROM", "emails")[0][1].decode() == job
    assert (outcome(node, job), app.started()) == (b"acknowledged", [(job, "judy")])


def test_the_producer_sends_a_token(node, app):
    ask(node, "PAUSE", "emails", "out")
    app.start(node)
    assert fields(ask(node, "SHOW", app.add()))["key"].startswith(b"disque-once:")


def test_a_barrier_is_acknowledged_and_a_callback_is_dead_lettered_at_once(node, app):
    app.start(node)
    bodies = '{"$barrier":true}', '{"$after":[],"$body":{"to":"bob"}}'
    jobs = [ask(node, "ADDJOB", "emails", body, 0, "MAXDELIVERIES", 2, "KEEP", "1h").decode() for body in bodies]
    assert ([outcome(node, job) for job in jobs], app.started()) == ([b"acknowledged", b"dead"], [])
    [letter] = ask(node, "JSCAN", "BUSYLOOP", "QUEUE", "emails.dead", "REPLY", "all")[1]
    assert b"only a package" in fields(letter)["last-error"]


def test_the_worker_continues_after_its_job_is_cancelled(node, app):
    app.start(node)
    job = add(node, to="carol", seconds=2)
    wait_until(app.started, "the job runs")
    ask(node, "CANCEL", job)
    assert outcome(node, add(node, to="dave")) == b"acknowledged"


def test_a_second_mail_to_one_address_is_a_second_job(node, app):
    app.start(node)
    assert app.add("erin") != app.add("erin")


def test_a_refused_job_is_not_reported_as_added(node, app):
    ask(node, "PAUSE", "emails", "in")
    app.start(node)
    app.submit(1)
    wait_until(app.producer.exit_code, "the producer fails")
    assert "PAUSED" in app.producer.log.read_text()


def test_a_wrong_password_is_reported(node, app, library):
    app.start(node, password="wrong")
    error = "No sentinel server" if library == "predis" else "WRONGPASS|invalid username|AuthenticationError"
    wait_until(lambda: re.search(error, app.worker.log.read_text()), "the worker logs the error")


def test_the_worker_waits_while_the_node_has_too_many_clients(node, app):
    with node.connect() as operator:
        operator.call("AUTH", "operator")
        operator.call("CONFIG", "SET", "maxclients", 1)
        app.start(node)
        wait_until(lambda: int(operator.info()["rejected_connections"]) > 2, "the worker keeps trying")
        operator.call("CONFIG", "SET", "maxclients", 100)
    app.run_job()


def test_sigterm_finishes_the_running_job_and_starts_no_other(node, app):
    app.start(node)
    job = add(node, to="frank", seconds=3)
    wait_until(app.started, "the job runs")
    os.kill(app.worker.pid, signal.SIGTERM)
    add(node, to="grace")
    wait_until(lambda: app.worker.exit_code() is not None, "the worker exits")
    assert (app.started(), outcome(node, job)) == ([(job, "frank")], b"acknowledged")


@pytest.mark.parametrize("is_busy", [False, True], ids=["idle", "busy"])
def test_sigterm_ends_the_wait_for_a_node(node, app, cluster, is_busy):
    def tries():
        return app.worker.log.read_text().count("repeating: ")

    app.start(node)
    app.run_job()
    wait_until(lambda: b"blocked_clients:1" in ask(node, "INFO", "clients"), "the worker has reported that job")
    if is_busy:
        job = add(node, to="heidi", seconds=1)
        wait_until(lambda: job in dict(app.started()), "the job runs")
    cluster.hit(node, "kill")
    wait_until(tries, "the worker waits for a node")
    os.kill(app.worker.pid, signal.SIGTERM)
    before = tries()
    wait_until(lambda: app.worker.exit_code() is not None, "the worker exits")
    assert app.worker.exit_code() == 0
    assert tries() - before <= (TRIES_FOR_A_REPORT if is_busy else TRIES_FOR_A_FETCH)


def test_a_stopping_worker_acknowledges_its_job_beside_a_frozen_master(cluster, app):
    master = cluster.start()
    app.start(master)
    other = cluster.others(master)[0]
    job = add(master, to="ivan", seconds=1)
    wait_until(app.started, "the job runs")
    cluster.hit(master, "freeze")
    os.kill(app.worker.pid, signal.SIGTERM)
    wait_until(lambda: app.worker.exit_code() is not None, "the worker exits")
    assert outcome(other, job) == b"acknowledged"


def test_the_heartbeat_keeps_a_lease_through_the_death_of_its_node(cluster, app):
    master = cluster.start()
    app.start(master)
    other = cluster.others(master)[0]
    job = add(other, to="carol", seconds=2 * LEASE_SECONDS)
    wait_until(lambda: b"cmdstat_working" in ask(master, "INFO", "commandstats"), "the lease is renewed")
    cluster.hit(master, "kill")
    assert (outcome(other, job), app.started()) == (b"acknowledged", [(job, "carol")])
