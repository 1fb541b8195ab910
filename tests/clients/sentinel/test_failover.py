"""A producer and a worker continue when they lose their node."""

import pytest
from deployment import FAULTS, PROGRAMS, ask
from incidents.node import fields


def fail_over(cluster, app, node, fault):
    """Hits the node while the producer is busy, and repairs it. Returns the recipients whose jobs were doubled."""
    first = app.run_job()
    key = fields(ask(node, "SHOW", first, "GLOBAL"))["key"]
    app.submit(100)
    cluster.hit(node, fault)
    later = app.run_job()
    # A leaving node still accepts jobs, and passes them on.
    assert fault == "drain" or cluster.creator_of(later) is not node
    # The producer on redis-rs has keys of its own.
    token = key.removeprefix(b"disque-once:")
    options = ["ONCE", token] if token != key else ["DEDUP", key, "WINDOW", "2m"]
    assert ask(cluster.creator_of(later), "ADDJOB", "emails", "{}", 2000, *options).decode() == first
    cluster.repair(node, fault)
    return app.finish()


@pytest.mark.parametrize("fault", FAULTS)
def test_every_confirmed_job_runs_and_keeps_its_key(cluster, app, fault):
    master = cluster.start()
    app.start(master)
    assert cluster.creator_of(app.run_job()) is master
    assert fail_over(cluster, app, master, fault) == []


def test_failover_works_over_tls(cluster, app):
    master = cluster.start(tls=True)
    app.start(master)
    assert fail_over(cluster, app, master, "kill") == []


def test_a_single_node_can_restart(cluster, app):
    node = cluster.start([PROGRAMS])
    app.start(node)
    app.run_job()
    app.submit(100)
    cluster.hit(node, "stop")
    cluster.repair(node, "stop")
    assert app.finish() == []
