"""Checks that Python, Node.js, Rust and Go each run the tasks of the others.

Each language has a program with the same four tasks. `PROGRAM work URL` runs them. `PROGRAM produce URL` enqueues them,
and prints what it has seen as JSON.
"""

import itertools
import json
import subprocess

import pytest
from installations import ENVIRONMENT
from processes import PATIENCE, start_cluster
from programs import INTEROPERATION as PROGRAMS

EXPECTED = {
    "result": 0.1,
    "attempts": 2,
    "without arguments": "pong",
    "without result": None,
    "callback": ["größe ✓", "succeeded", "failed", "0.1"],
    "after a success": ["all", "succeeded", "0.1"],
}


@pytest.mark.parametrize(("worker", "producer"), list(itertools.permutations(PROGRAMS, 2)))
def test_worker_runs_the_tasks_of_producer(worker, producer, cleanup):
    [node] = start_cluster(cleanup, 1)
    process = subprocess.Popen([*PROGRAMS[worker], "work", node.url], env=ENVIRONMENT)
    cleanup.callback(cleanup.enter_context(process).kill)
    produce = [*PROGRAMS[producer], "produce", node.url]
    seen = json.loads(subprocess.check_output(produce, env=ENVIRONMENT, timeout=PATIENCE))
    assert "the divisor is zero" in seen.pop("error").splitlines()[0]
    assert "of divide has not succeeded: dead" in seen.pop("after a failure").splitlines()[0]
    assert seen == EXPECTED
