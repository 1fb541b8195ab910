"""Checks that the keys of partitions mean the same in Python, Node.js, Go and Rust."""

import json
import subprocess

import disque
import pytest
from installations import ENVIRONMENT, GO_PROGRAMS, JAVA, RUST_PROGRAMS
from processes import PATIENCE, start_cluster

KEYS = ["a", "a.dead", "*", "ü/x", 17, "100% ~!'()+", "😀"]
WORKER = """
const { Worker } = await import(`${process.env.DISQUE_NODE_PACKAGE}/src/index.mjs`);
const worker = new Worker(process.argv[1]);
const sync = worker.task('sync', (_, { partition }) => [partition, sync.queueOf(partition)], { partitioned: true });
await worker.run();
"""
GO = GO_PROGRAMS / "interoperation"
WORKERS = {
    "node": ["node", "--input-type=module", "--eval", WORKER],
    "go": [GO, "work"],
    "java": [*JAVA, "Interoperation", "work"],
    "rust": [RUST_PROGRAMS / "interoperation", "work"],
}


@pytest.mark.parametrize("worker", WORKERS)
def test_keys_from_python_and_go_reach_a_worker_unchanged(worker, cleanup):
    producer, *_, last = start_cluster(cleanup, 3)
    process = subprocess.Popen([*WORKERS[worker], last.url], env=ENVIRONMENT)
    cleanup.callback(cleanup.enter_context(process).kill)
    sync = disque.Worker(producer.url).task(queue="sync", partitioned=True)(lambda: None)
    expected = [[str(key), sync.queue_of(key)] for key in KEYS]
    handles = [sync.using(partition=key).enqueue() for key in KEYS]
    assert [handle.result(PATIENCE) for handle in handles] == expected
    lines = subprocess.check_output([GO, "partitions", producer.url, *map(str, KEYS)], timeout=PATIENCE).splitlines()
    assert [json.loads(line) for line in lines] == expected
