"""Jedis and Lettuce beside nodes that name no master. The other files test them like every library."""

import pytest
from deployment import USERS, ask
from incidents.node import REQUEST_ERRORS
from processes import wait_until


@pytest.fixture(params=["jedis", "lettuce"], ids=lambda name: f"with {name}")
def library(request):
    """These IDs keep the tests out of each library's own suite."""
    return request.param


def names_no_master(node):
    try:
        ask(node, "SENTINEL", "MASTER", "disque")
    except REQUEST_ERRORS as error:
        return str(error).startswith("IDONTKNOW")
    return False


def restart_empty(cluster, node):
    cluster.hit(node, "kill")
    node.erase()
    (node.folder / "users").write_text(USERS)
    node.process.start()
    wait_until(lambda: names_no_master(node), "the empty node names no master")


def test_the_first_node_may_be_cut_off(cluster, app):
    master = cluster.start()
    first = cluster.others(master)[0]
    cluster.hit(first, "cut")
    wait_until(lambda: names_no_master(first), "the node knows that it is cut off")
    app.start(first)
    assert cluster.creator_of(app.run_job()) is master


def test_the_first_node_may_have_lost_its_directory(cluster, app):
    master = cluster.start(has_seeds=False)
    restart_empty(cluster, master)
    app.start(master)
    assert cluster.creator_of(app.run_job()) is not master


def test_a_client_does_not_stay_on_a_member_that_has_lost_its_directory(cluster, app):
    master = cluster.start(has_seeds=False)
    app.start(master)
    app.run_job()
    # Until a member has pinged it, the node names itself, and the client may move to it.
    restart_empty(cluster, master)
    others = [cluster.ids[node][:8] for node in cluster.others(master)]
    wait_until(lambda: app.add()[2:10] in others, "the producer has moved")
    app.run_job()
