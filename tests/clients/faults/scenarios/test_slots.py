"""Scenarios for how a worker shares its slots. A long job is one that lasts until the scenario releases it."""

import json

from processes import wait_until
from stage import scenario


def add_to_partition(stage, queue, name):
    body = {"name": name, "steps": "ok"}
    is_python = "python" in stage.kind.features
    stage.nodes[0].ask("ADDJOB", queue, json.dumps({"order": body} if is_python else body), 0)


def count(stage, word, prefix):
    return sum(event.name.startswith(prefix) for event in stage.events(word))


@scenario("partitions", short=True)
def test_customers_beside_long_jobs(stage):
    """Ten customers at 1/s get all their jobs while long ones take the other nine slots, and later the tenth."""
    stage.start({"video": {}, "sync": {"partitioned": True}}, slots=10)
    stage.nodes[0].ask("QCONF", "SET", "sync/*", "rate", "1/s")
    for number in range(40):
        add_to_partition(stage, f"sync/{number % 10}", f"customer{number}")
    videos = [stage.enqueue("video", "hold") for _ in range(20)]
    stage.worker()
    wait_until(lambda: count(stage, "done", "customer") == 40, "the customers' jobs are done")
    assert count(stage, "started", "video") == 9
    wait_until(lambda: count(stage, "started", "video") == 10, "no slot is kept for a task without jobs")
    stage.finish_once(*videos)


@scenario()
def test_quick_jobs_beside_long_jobs(stage):
    """Two tasks with a backlog share the slots. If they alternated by job, the long ones would soon have all."""
    stage.start({"video": {}, "mail": {}}, slots=10)
    for _ in range(20):
        stage.enqueue("video", "hold")
    for _ in range(100):
        stage.enqueue("mail", "sleep:0.01")
    stage.worker()
    wait_until(lambda: count(stage, "started", "video") == 10, "the videos have all slots")
    started = [event.name for event in stage.events("started")]
    assert sum(name.startswith("mail") for name in started) == 100
    assert sum(name.startswith("video") for name in started[:90]) <= 6


@scenario()
def test_quick_jobs_between_long_jobs(stage):
    """With one slot, a task gets more than one quick job after another's long one."""
    stage.start({"video": {}, "mail": {}}, slots=1)
    for task, step in [("video", "sleep:3")] * 2 + [("mail", "ok")] * 3:
        stage.enqueue(task, step)
    stage.worker()
    wait_until(lambda: count(stage, "started", "video") == 2, "the second video starts")
    assert count(stage, "done", "mail") == 3
