"""The node of a producer and a worker fails under load. Laravel has its default of one try."""

import signal

import pytest
from applications import fields, url_of
from processes import wait_until

JOBS = [str(number) for number in range(600)]
SIGNALS = {"stop": signal.SIGTERM, "kill": signal.SIGKILL, "freeze": signal.SIGSTOP}


def hit(node, fault):
    if fault == "drain":
        node.ask("CLUSTER", "LEAVING", "yes")
    else:
        node.process.send_signal(SIGNALS[fault])


def repair(node, fault):
    if fault == "freeze":
        node.process.send_signal(signal.SIGCONT)
    elif fault == "drain":
        node.ask("CLUSTER", "LEAVING", "no")
    else:
        node.process.wait()
        node.start()


@pytest.mark.parametrize("fault", [*SIGNALS, "drain"])
@pytest.mark.parametrize("framework", ["laravel", "symfony"])
def test_no_confirmed_job_is_lost_and_no_waiting_job_fails(request, nodes, framework, fault):
    app = request.getfixturevalue(framework)
    app.use(url_of(*nodes))
    app.dispatch(JOBS[:300], "seconds: 0.002")
    worker = app.work()
    app.wait_for(50)
    hit(nodes[0], fault)
    app.dispatch(JOBS[300:])
    wait_until(lambda: set(app.names()) == set(JOBS), "every job has run")
    repair(nodes[0], fault)
    wait_until(lambda: all(node.sees(2) for node in nodes), "the cluster is whole")
    wait_until(lambda: not any(node.unfinished(app.queue) for node in nodes), "every job has ended")
    app.stop(worker)
    assert len(app.names()) < 1.1 * len(JOBS)
    assert framework != "laravel" or app.failures() == []


@pytest.mark.parametrize("fault", [*SIGNALS, "drain"])
def test_no_chain_is_cut_short(laravel, nodes, fault):
    laravel.use(url_of(*nodes), "retry_after=5")
    laravel.for_each(JOBS[:200], "Bus::chain([new Job('first', seconds: 0.002), new Job($name)])->dispatch()")
    laravel.work("--tries=3", "--timeout=0")
    laravel.wait_for(20)
    hit(nodes[0], fault)
    wait_until(lambda: set(laravel.names()) == {"first", *JOBS[:200]}, "every step has run")
    assert laravel.failures() == []


@pytest.mark.parametrize("victims", [[0], [1, 2]])
def test_a_job_is_released_after_nodes_have_died(laravel, nodes, victims):
    laravel.use(url_of(*nodes))
    laravel.dispatch(["a"], "waits: true, failures: 2, tries: 9")
    worker = laravel.work()
    laravel.wait_for(1)
    for victim in victims:
        hit(nodes[victim], "kill")
    laravel.open_gate()
    wait_until(lambda: any(run["attempt"] == 3 for run in laravel.runs()), "the job has succeeded")
    laravel.stop(worker)
    assert ([run["attempt"] for run in laravel.runs()], laravel.failures()) == ([1, 2, 3], [])


@pytest.mark.parametrize("fault", SIGNALS)
def test_an_extended_lease_survives_its_node(laravel, nodes, fault):
    laravel.use(url_of(*nodes) + "?retry_after=3")
    laravel.dispatch(["slow"], "waits: true, timeout: 600")
    worker = laravel.work()
    laravel.wait_for(1)
    # This job reaches the other nodes after the renewal, and is due well after the first lease.
    nodes[0].ask("ADDJOB", "clock", "x", 0, "DELAY", 7)
    hit(nodes[0], fault)
    assert nodes[1].ask("GETJOB", "FROM", "clock")
    assert fields(nodes[1].ask("QSTAT", "default", "GLOBAL") or [b"len", 0])["len"] == 0
    laravel.open_gate()
    assert (laravel.finish(worker), laravel.failures()) == (["slow"], [])
