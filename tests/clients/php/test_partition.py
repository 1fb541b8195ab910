"""The worker's node is cut off from the others, but not from its clients. Needs root, for a private network."""

import sys

import pytest
from applications import url_of
from deployment import Cluster, ask
from incidents.network import Network
from incidents.processes import Process
from processes import wait_until
from proxy import Proxy

JOBS = [str(number) for number in range(600)]


@pytest.fixture(scope="module")
def network(tmp_path_factory):
    folder = tmp_path_factory.mktemp("network")
    network = Network(3, folder)
    words = [sys.executable, "-m", "incidents.programs.links", 0, 1000]
    links = Process(words, folder / "links.log", {"PYTHONPATH": ":".join(sys.path)})
    links.start()
    yield network
    links.kill()


@pytest.fixture
def cluster(network, cleanup, tmp_path):
    cluster = cleanup.enter_context(Cluster(network, tmp_path))
    cleanup.callback(network.heal)
    cluster.start()
    return cluster


@pytest.mark.parametrize("framework", ["laravel", "symfony"])
def test_a_busy_worker_leaves_the_node_and_few_jobs_run_twice(request, cluster, framework):
    app, first = request.getfixturevalue(framework), cluster.nodes[0]
    app.use(url_of(*cluster.nodes, login="mailer:right@"))
    options = ["--queue=emails"] if framework == "laravel" else []
    if framework == "laravel":
        app.php("config(['queue.connections.disque.queue' => 'emails'])")
    app.dispatch(JOBS[:-1], "seconds: 0.02")
    worker = app.work(*options)
    app.wait_for(50)
    cluster.hit(first, "cut")
    app.dispatch(JOBS[-1:])

    def have_ended(nodes):
        unfinished = ["JSCAN", "BUSYLOOP", "QUEUE", "emails", "STATE", "queued", "STATE", "active"]
        return not any(ask(node, *unfinished)[1] for node in nodes)

    wait_until(lambda: have_ended(cluster.others(first)), "every job has ended on the larger side")
    cluster.repair(first, "cut")
    wait_until(lambda: have_ended(cluster.nodes), "every job has ended")
    app.stop(worker)
    print(len(app.names()) - len(JOBS), "repeated runs")
    assert set(app.names()) == set(JOBS)
    assert len(app.names()) < 1.1 * len(JOBS)
    assert framework != "laravel" or app.failures() == []


def test_a_batch_survives_a_node_that_is_cut_off_at_its_commit_and_never_returns(laravel, cluster, cleanup):
    first = cluster.nodes[0]
    proxy = cleanup.enter_context(Proxy(first.port, host=first.host))
    proxy.before("ENQUEUE", 2, lambda: cluster.hit(first, "cut"))
    laravel.use(url_of(proxy, *cluster.others(first), login=":operator@"), "probe_timeout=2")
    laravel.php("Queue::bulk(array_map(fn ($n) => new Job((string) $n), range(0, 599)))")
    assert proxy.count <= 0
    cluster.hit(first, "kill")
    worker = laravel.work()
    laravel.wait_for(len(JOBS))
    assert sorted(laravel.finish(worker)) == sorted(JOBS)
