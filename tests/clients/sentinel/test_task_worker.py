"""examples/workers/python/task_worker.py as a program. The worker scenarios test it with other tasks."""

import json
import shutil
import sys

import pytest
from deployment import FAULTS, LEASE_SECONDS, PROGRAMS, Application, ask
from incidents.node import fields
from libraries import EXAMPLES, replace
from processes import PATIENCE, wait_until
from test_failover import fail_over


@pytest.fixture
def app(cluster, tmp_path):
    folder = shutil.copytree(EXAMPLES / "python", tmp_path / "python")
    replace(folder / "task_worker.py", '"RETRY", "30s"', f'"RETRY", "{LEASE_SECONDS}s"')
    programs = {"producer": "producer.py", "worker": "task_worker.py"}
    return Application(cluster, {role: [sys.executable, "-u", folder / name] for role, name in programs.items()})


def start(cluster, app, nodes):
    master = cluster.start([PROGRAMS] * nodes)
    for node in cluster.nodes:
        ask(node, "ACL", "SETUSER", "mailer", "+cron|set", "~disque-task:emails*")
    app.start(master)
    return master


def add(node, body, *options):
    return ask(node, "ADDJOB", "emails", body, 0, "MAXDELIVERIES", 1, "KEEP", "1h", *options).decode()


def outcome(node, job):
    return ask(node, "WAITJOB", "TIMEOUT", PATIENCE * 900, job)[0][2]


@pytest.mark.parametrize("fault", FAULTS)
def test_every_confirmed_job_runs(cluster, app, fault):
    assert fail_over(cluster, app, start(cluster, app, 3), fault) == []


def test_its_schedule_adds_a_job_that_it_can_run(cluster, app):
    node = start(cluster, app, 1)
    wait_until(lambda: ask(node, "CRON", "LIST"), "the schedule is declared")
    job = ask(node, "CRON", "RUN", "disque-task:emails:digest").decode()
    assert (outcome(node, job), dict(app.started())[job]) == (b"acknowledged", "team@example.com")


def test_it_ignores_the_names_of_unset_fields_and_fails_a_body_that_does_not_fit(cluster, app):
    node = start(cluster, app, 1)
    unfit = [b"\xff", "[]", "null", '{"to":"bob","new":1}', '{"$after":[],"$body":{"to":"bob"}}']
    assert [outcome(node, add(node, body)) for body in unfit] == [b"dead"] * len(unfit)
    job = add(node, json.dumps({"to": "alice", "$disque.unset": ["to"]}), "TASKFORMAT", 1)
    assert (outcome(node, job), dict(app.started())[job]) == (b"acknowledged", "alice")


def test_it_gives_up_a_callback_whose_batch_has_failed(cluster, app):
    node = start(cluster, app, 1)
    member = ask(node, "ADDJOB", "members", "x", 0, "KEEP", "1h").decode()
    ask(node, "PAUSE", "emails", "out")
    words = ["KEEP", "1h", "TASKFORMAT", 1, "AFTER", 1, member, "IFSUCCEEDED"]
    job = ask(node, "ADDJOB", "emails", '{"to":"alice"}', 0, *words).decode()
    wait_until(lambda: ask(node, "CRON", "LIST"), "the worker has declared its task")
    ask(node, "DECLARE", "emails", "FAILUREHOOK")
    ask(node, "CANCEL", member)
    wait_until(lambda: ask(node, "QLEN", "emails"), "the callback is queued for a hook")
    ask(node, "PAUSE", "emails", "none")
    assert (outcome(node, job), app.started()) == (b"dead", [])
    assert outcome(node, add(node, '{"to":"bob"}')) == b"acknowledged"


def test_a_job_of_a_later_format_waits_and_uses_up_no_attempt(cluster, app):
    node = start(cluster, app, 1)
    job = add(node, json.dumps({"to": "alice"}), "TASKFORMAT", 2)
    error = wait_until(lambda: fields(ask(node, "SHOW", job)).get("last-error"), "the worker returns the job")
    assert error == b"the job waits for a newer worker"
    assert fields(ask(node, "SHOW", job))["state"] == b"active"
    assert job not in dict(app.started())
