"""Scenarios for periodic tasks. A schedule's jobs report events under the name of the schedule."""

import os
import shutil

import pytest
from processes import wait_until
from stage import fields, scenario


def every_second(*names, steps="ok"):
    return [{"task": "probe", "name": name, "every": 1, "steps": steps} for name in names]


def schedule(stage, name):
    """Return the server's fields of the schedule that the application calls `name`, or nothing."""
    found = (fields(each) for each in stage.nodes[0].ask("CRON", "LIST"))
    return next((each for each in found if each["name"].endswith(f":{name}".encode())), None)


def wait_for_ticks(stage, name, count=2):
    stage.wait("done", name, len(stage.events("done", name)) + count)


@scenario("schedules", plain=True)
def test_old_worker_restarts(stage):
    """An old version that restarts during a deploy neither deletes nor changes the schedules of the new one."""
    stage.start({})
    old_schedules = every_second("kept", "changed")
    old = stage.worker(schedules=old_schedules)
    wait_for_ticks(stage, "changed", 1)
    stage.worker(schedules=every_second("kept", "added") + every_second("changed", steps="sleep:0"))

    def has_new_version():
        changed = schedule(stage, "changed")
        return schedule(stage, "added") and changed and b"sleep:0" in changed["body"]

    def check_new_version():
        assert has_new_version(), "the old version has undone a schedule of the new one"

    wait_until(has_new_version, "the new version has set its schedules")
    stage.stop(old)
    stage.worker(schedules=old_schedules)
    stage.observe(4, check_new_version)
    for name in ("kept", "added", "changed"):
        wait_for_ticks(stage, name)
    check_new_version()


@scenario("schedules", short=True)
@pytest.mark.parametrize("keeps_runs_apart", ["DEDUP", "GROUP"])
def test_outdated_tick(stage, keeps_runs_apart):
    """A job with the arguments of the former version becomes a dead letter, and does not hold up the new ticks."""
    stage.start({}, schedules=every_second("tick"))
    [node] = stage.nodes
    worker = stage.worker()
    wait_for_ticks(stage, "tick", 1)
    stage.stop(worker)
    name, queue, body = (schedule(stage, "tick")[field] for field in ("name", "queue", "body"))
    node.ask("CRON", "DEL", name)
    node.ask("QPURGE", queue)
    # Django checks only the number of arguments, and the others their types.
    former = body.replace(b'"ok"', b"7").replace(b'"args":[', b'"args":[0,')
    options = [keeps_runs_apart, name, "DEFAULT", "MAXDELIVERIES", 14]
    node.ask("CRON", "SET", name, "EVERY", "1s", "QUEUE", queue, "BODY", former, *options)
    wait_until(lambda: node.ask("QLEN", queue), "a job of the former version waits")
    node.ask("CRON", "SET", name, "EVERY", "1s", "QUEUE", queue, "BODY", body, *options)
    stage.worker()
    wait_for_ticks(stage, "tick")
    wait_until(lambda: node.ask("QLEN", queue + b".dead"), "the outdated job is a dead letter")


@scenario("schedules", plain=True)
def test_rollback(stage):
    """Once the new version has stopped for good, the old one has its way. An operator's own schedule stays."""
    stage.start({})
    stage.nodes[0].ask("CRON", "SET", "operator:own", "EVERY", "1h", "QUEUE", "probe", "BODY", "{}")
    old = stage.worker(schedules=every_second("kept"))
    wait_for_ticks(stage, "kept", 1)
    stage.stop(old)
    new = stage.worker(schedules=every_second("kept", "added"))
    wait_for_ticks(stage, "added", 1)
    stage.stop(new)
    stage.worker(schedules=every_second("kept"))
    wait_until(lambda: not schedule(stage, "added"), "the schedule of the new version is deleted")
    wait_for_ticks(stage, "kept")
    assert schedule(stage, "own")


@scenario("schedules", plain=True)
def test_server_loses_data(stage):
    """A running worker restores its schedules, and goes on with other jobs."""
    stage.start({})
    stage.worker(schedules=every_second("tick"))
    wait_for_ticks(stage, "tick", 1)
    [node] = stage.nodes
    node.kill()
    shutil.rmtree(node.dir)
    os.mkdir(node.dir)
    node.start()
    wait_until(lambda: node.sees(0), "the server is up")
    wait_for_ticks(stage, "tick")
    stage.probe()


@scenario("schedules", plain=True)
def test_paused_schedule(stage):
    """An operator's pause outlasts the restoring of a deleted schedule, and the start of a worker."""
    stage.start({}, schedules=every_second("paused", "deleted"))
    stage.worker()
    wait_until(lambda: schedule(stage, "paused") and schedule(stage, "deleted"), "the schedules are set")
    stage.nodes[0].ask("CRON", "PAUSE", schedule(stage, "paused")["name"])
    stage.nodes[0].ask("CRON", "DEL", schedule(stage, "deleted")["name"])
    wait_until(lambda: schedule(stage, "deleted"), "the deleted schedule is restored")
    ticks = len(stage.events("started", "paused"))
    stage.worker()
    wait_for_ticks(stage, "deleted", 3)
    # A job may have been added just before the pause.
    assert len(stage.events("started", "paused")) <= ticks + 1, "the paused schedule ticks"
    assert schedule(stage, "paused")["state"] == b"paused"
