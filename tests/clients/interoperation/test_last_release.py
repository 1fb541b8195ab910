"""Workers with today's packages and with those of the last release serve the same queues, as during a deployment."""

import json
import subprocess

import pytest
from disque import Disque
from installations import ENVIRONMENT, LAST_RELEASE
from processes import PATIENCE, start_cluster, wait_until
from programs import DJANGO_TASKS, INTEROPERATION, start

RELEASED = {
    "PYTHONPATH": str(LAST_RELEASE / "clients/python/src"),
    "DISQUE_NODE_PACKAGE": str(LAST_RELEASE / "clients/node"),
}
EXPECTED = {
    "result": 0.1,
    "attempts": 2,
    "callback": ["größe ✓", "succeeded", "failed", "0.1"],
    "after a success": ["all", "succeeded", "0.1"],
    "without arguments": "pong",
    "without result": None,
}


def output_of(package, *command):
    return json.loads(subprocess.check_output(command, env=ENVIRONMENT | package, timeout=PATIENCE))


@pytest.mark.parametrize("language", ["python", "node"])
def test_workers_of_both_versions_share_the_jobs_of_both(language, cleanup):
    [node], program = start_cluster(cleanup, 1), INTEROPERATION[language]
    client = cleanup.enter_context(Disque(node.address))

    def check_producers():
        for package in RELEASED, {}:
            seen = output_of(package, *program, "produce", node.url)
            assert {name: seen[name] for name in EXPECTED} == EXPECTED
            assert "the divisor is zero" in seen["error"] and "has not succeeded" in seen["after a failure"]

    def ran_a_job(worker):
        [end] = client.wait(client.add("process_id", "{}", keep=PATIENCE), timeout=PATIENCE)
        return int(end.result) == worker.pid

    old = start(cleanup, *program, "work", node.url, **RELEASED)
    check_producers()
    new = start(cleanup, *program, "work", node.url)
    for worker in new, old:
        wait_until(lambda worker=worker: ran_a_job(worker), "each worker has run a job")
    check_producers()
    old.terminate()
    assert old.wait(PATIENCE) == 0
    check_producers()


@pytest.mark.parametrize(("producer", "worker"), [(RELEASED, {}), ({}, RELEASED)], ids=["old-to-new", "new-to-old"])
def test_django_runs_the_callbacks_of_the_other_version(producer, worker, cleanup):
    [node] = start_cluster(cleanup, 1)
    start(cleanup, *DJANGO_TASKS, node.url, "work", "default", **worker)
    id = output_of(producer, *DJANGO_TASKS, node.url, "produce", "after a success")
    [(status, *_, value)] = output_of(producer, *DJANGO_TASKS, node.url, "read", id)
    assert (status, value) == ("SUCCESSFUL", ["größe ✓", 0.1])
