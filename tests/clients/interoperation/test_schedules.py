"""Checks that a deploy can move a periodic task between Go and another language."""

import json
import subprocess

import disque
import pytest
from installations import ENVIRONMENT, GO_PROGRAMS, PYTHON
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
}


@pytest.mark.parametrize(("old", "new"), [("python", "go"), ("go", "python"), ("node", "go"), ("go", "node")])
def test_the_later_version_decides(old, new, cleanup):
    [node] = start_cluster(cleanup, 1)
    client = cleanup.enter_context(disque.Disque(node.url))

    def names():
        return [schedule.name for schedule in client.schedules()]

    def deploy(language):
        process = subprocess.Popen([*WORKERS[language], node.url], env=ENVIRONMENT)
        cleanup.callback(cleanup.enter_context(process).kill)
        wait_until(lambda: names() == [f"disque-task:ping:{language}"], f"{language} has set its schedule")

    def record():
        shown = node.ask("SHOW", "KEY", "ping.schedules", "owner")
        return dict(zip(shown[::2], shown[1::2], strict=True))

    deploy(old)
    deploy(new)
    # The old worker has a round between the first and the third writing of the record.
    owners = {}

    def has_been_renewed_twice():
        present = record()
        owners[present[b"id"]] = json.loads(present[b"body"])["owner"]
        return len(owners) >= 3

    wait_until(has_been_renewed_twice, "the record has been renewed twice")
    seen = json.loads(record()[b"body"])["first_seen"]
    assert len(seen) == 2
    assert list(owners.values())[1:] == [max(seen, key=seen.get)] * 2
    assert names() == [f"disque-task:ping:{new}"]
