"""Clients that have no failover code of their own: behind examples/workers/haproxy.cfg, and as in the guide."""

import contextlib
import re

import pytest
import redis
from deployment import FAULTS, ask
from incidents.processes import Process
from libraries import EXAMPLES
from processes import wait_until


def add(client):
    with contextlib.suppress(redis.RedisError):
        return client.execute_command("ADDJOB", "emails", "x", 1000)


@pytest.mark.parametrize("fault", FAULTS)
def test_haproxy_moves_a_connected_client(cluster, fault):
    cluster.start()
    # New nodes that lose a member before they are ready keep waiting for it, and haproxy would have no server.
    wait_until(lambda: all(b"bootstrapping:0" in ask(node, "INFO") for node in cluster.nodes), "all nodes are ready")
    words = ["haproxy", "-db", "-f", EXAMPLES / "haproxy.cfg"]
    cluster.launch(Process(words, cluster.folder / "haproxy.log", {"DISQUE_CHECK_PASSWORD": "check"}))
    # This client reconnects only when its connection is closed.
    client = redis.Redis("127.0.0.1", 7700, password="operator", socket_timeout=None, decode_responses=True)
    node = cluster.creator_of(wait_until(lambda: add(client), "haproxy serves"))
    cluster.hit(node, fault)
    wait_until(lambda: (job := add(client)) and cluster.creator_of(job) is not node, "the client has moved")
    assert client.execute_command("GETJOB", "TIMEOUT", 30_000, "FROM", "emails")


@pytest.mark.parametrize("fault", ["kill", "freeze"])
def test_the_first_example_of_the_guide_fails_over(cluster, fault):
    master = cluster.start()
    for node in cluster.nodes:
        ask(node, "ACL", "SETUSER", "default", "nopass")
    guide = (EXAMPLES.parents[1] / "docs/guides/clients.md").read_text()
    # The block is marked `py`, because manual.py runs those marked `python` on a single node.
    names = {}
    exec(re.search(r"```py\n(.*?)```", guide, re.S)[1], names)
    assert cluster.creator_of(add(names["disque"]).decode()) is master
    cluster.hit(master, fault)
    # A command fails if it comes before the other nodes have noticed the fault.
    job = wait_until(lambda: add(names["disque"]), "the library finds another node")
    assert cluster.creator_of(job.decode()) is not master
