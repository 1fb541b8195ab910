"""Checks that a deploy can move a periodic task between Go and another language."""

import subprocess

import disque
import pytest
from installations import ENVIRONMENT, GO_PROGRAMS, JAVA, PYTHON
from processes import start_cluster, wait_until

PYTHON_WORKER = """
import sys, disque
worker = disque.Worker(sys.argv[1])
worker.schedule(worker.task(queue="ping")(lambda: "pong"), name="python", every=1)
worker.run()
"""
NODE_WORKER = """
const { Worker } = await import(`${process.env.DISQUE_NODE_PACKAGE}/src/index.mjs`);
const worker = new Worker(process.argv[1]);
worker.schedule(worker.task('ping', () => 'pong'), { name: 'node', every: 1000, data: {} });
await worker.run();
"""
WORKERS = {
    "python": [PYTHON, "-c", PYTHON_WORKER],
    "node": ["node", "--input-type=module", "--eval", NODE_WORKER],
    "go": [GO_PROGRAMS / "interoperation", "schedule"],
    "java": [*JAVA, "Interoperation", "schedule"],
}


@pytest.mark.parametrize(
    ("old", "new"), [("python", "go"), ("go", "python"), ("node", "go"), ("go", "node"), ("python", "java")]
)
def test_the_later_version_decides(old, new, cleanup):
    [node] = start_cluster(cleanup, 1)
    client = cleanup.enter_context(disque.Disque(node.url))

    def names():
        return [schedule.name for schedule in client.schedules()]

    def deploy(language):
        process = subprocess.Popen([*WORKERS[language], node.url], env=ENVIRONMENT)
        cleanup.callback(cleanup.enter_context(process).kill)
        wait_until(lambda: names() == [f"disque-task:ping:{language}"], f"{language} has set its schedule")

    deploy(old)
    deploy(new)
    # Both workers repeat their declarations during these ticks.
    for _ in range(12):
        last = client.schedules()[0].next_run
        wait_until(lambda last=last: client.schedules()[0].next_run != last, "the next tick")
        assert names() == [f"disque-task:ping:{new}"]
