"""Checks that the keys of partitions mean the same in Python and Node.js."""

import subprocess

import disque
from installations import ENVIRONMENT
from processes import PATIENCE, start_cluster

KEYS = ["a", "a.dead", "*", "ü/x", 17, "100% ~!'()+", "😀"]
WORKER = """
const { Worker } = await import(`${process.env.DISQUE_NODE_PACKAGE}/src/index.mjs`);
const worker = new Worker(process.argv[1]);
const sync = worker.task('sync', (_, { partition }) => [partition, sync.queueOf(partition)], { partitioned: true });
await worker.run();
"""


def test_keys_from_python_reach_a_node_worker_unchanged(cleanup):
    producer, *_, last = start_cluster(cleanup, 3)
    process = subprocess.Popen(["node", "--input-type=module", "--eval", WORKER, last.url], env=ENVIRONMENT)
    cleanup.callback(cleanup.enter_context(process).kill)
    sync = disque.Worker(producer.url).task(queue="sync", partitioned=True)(lambda: None)
    handles = [sync.using(partition=key).enqueue() for key in KEYS]
    assert [handle.result(PATIENCE) for handle in handles] == [[str(key), sync.queue_of(key)] for key in KEYS]
