"""Workers go on while a queue, a node or the cluster is full."""

import pytest
from applications import PhpError, fields, url_of
from processes import start_cluster, wait_until

from resp import ServerError

STEPS = [str(number) for number in range(60)]


def fill(nodes):
    """Adds jobs that no worker takes, and sets a limit at which a cluster refuses replicas, or a single node jobs."""
    # These are added singly, because a large batch can be resent, and its duplicate takes memory for a while.
    bodies = [f"{number:40000}" for number in range(100)]
    for body in bodies:
        nodes[0].ask("ADDJOB", "ballast", body, 0, "REPLICATE", len(nodes))
    # The bodies alone exceed the threshold, so a node stays full whatever else it frees.
    limit = int(sum(map(len, bodies)) / (0.76 if len(nodes) > 1 else 1))
    for node in nodes:
        node.ask("CONFIG", "SET", "spill-max-bytes", 1)
        node.ask("CONFIG", "SET", "maxmemory", limit)
    with pytest.raises(ServerError, match="^OOM|^NOREPL"):
        nodes[0].ask("ADDJOB", "ballast", "x", 500)


@pytest.mark.parametrize("count", [1, 3])
def test_each_step_of_a_chain_runs_once(laravel, cleanup, count):
    nodes = start_cluster(cleanup, count)
    laravel.use(url_of(*nodes))
    laravel.for_each(STEPS, "Bus::chain([new Job($name), new Job('second'), new Job('third')])->dispatch()")
    fill(nodes)
    worker = laravel.work("--tries=3")
    laravel.wait_for(60, "third")
    laravel.stop(worker)
    assert sorted(laravel.names()) == sorted(STEPS + ["second", "third"] * 60)


@pytest.mark.parametrize("count", [3, 5])
def test_running_jobs_dispatch_others_while_producers_are_refused(app, cleanup, count):
    nodes = start_cluster(cleanup, count)
    for node in nodes:
        node.ask("ACL", "SETUSER", "app", "on", ">right", f"~{app.queue}", "+@produce", "+@consume", "+@connection")
    app.use(url_of(*nodes, login="app:right@"))
    app.dispatch(STEPS, "children: ['child']")
    fill(nodes)
    worker = app.work()
    with pytest.raises(PhpError, match="maxmemory"):
        app.dispatch(["refused"])
    app.wait_for(60, "child")
    app.stop(worker)
    assert sorted(app.names()) == sorted(STEPS + ["child"] * 60)
    wait_until(lambda: not any(node.unfinished(app.queue) for node in nodes), "no placeholder is left")


def test_a_worker_adds_no_more_jobs_to_a_full_cluster_than_it_has_fetched(laravel, nodes):
    laravel.use(url_of(*nodes), "deadline=4")
    laravel.dispatch(["a"], "children: ['b', 'c']")
    fill(nodes)
    laravel.work()
    laravel.wait_for(1, "b")
    [(name, error)] = laravel.failures()
    assert (name, laravel.names()) == ("a", ["a", "b"]) and "maxmemory" in error


def test_a_chain_continues_after_its_step_has_lost_its_lease(laravel, node):
    laravel.php("Bus::chain([new Job('a'), new Job('b')])->dispatch(); $late = Queue::pop()")
    node.ask("ENQUEUE", *node.unfinished("default"))
    laravel.php("Queue::pop(); $late->fire(); Queue::pop()->fire()")
    assert (laravel.names(), node.unfinished("default")) == (["a", "b"], [])


def test_delete_does_not_undo_a_release_into_a_full_queue(laravel, node):
    laravel.dispatch(["a", "b"])
    node.ask("QCONF", "SET", "default", "max-length", 1)
    assert laravel.php("$job = Queue::pop(); $job->release(); $job->delete(); return Queue::size()") == 2


def test_a_job_that_keeps_failing_does_not_hold_up_a_full_queue(app, node):
    app.environment |= {"RETRIES": "1000000", "RETRY_DELAY": "0"}
    app.dispatch(["broken"], "failures: 1_000_000, tries: 0" if app.queue == "default" else "fails: true")
    app.dispatch(["healthy"])
    node.ask("QCONF", "SET", app.queue, "max-length", 1)
    app.work()
    assert "healthy" in [run["name"] for run in app.wait_for(10)]


@pytest.mark.parametrize("retries", [1, 5])
def test_a_message_gets_exactly_its_retries_while_its_queue_accepts_no_job(symfony, node, retries):
    symfony.environment |= {"RETRIES": str(retries), "RETRY_DELAY": "0"}
    symfony.dispatch(["broken"], "fails: true")
    symfony.dispatch(["b"])
    node.ask("PAUSE", "emails", "in")
    worker = symfony.work()
    wait_until(lambda: not node.unfinished("emails"), "both messages have ended")
    symfony.stop(worker)
    assert sorted(symfony.names()) == ["b"] + ["broken"] * (retries + 1)
    assert (node.ask("QLEN", "failed"), node.ask("QLEN", "emails.dead"), node.unfinished("emails")) == (1, 0, [])


def test_a_message_that_the_failure_transport_refuses_becomes_a_dead_letter(symfony, node):
    node.ask("PAUSE", "failed", "in")
    symfony.dispatch(["a"], "fails: true")
    worker = symfony.work()
    [letter] = wait_until(lambda: node.unfinished("emails.dead"), "there is a dead letter")
    symfony.stop(worker)
    assert fields(node.ask("SHOW", letter))["last-error"].startswith(b"RuntimeException: a is broken")


def test_a_running_job_dispatches_another_in_a_transaction_while_producers_are_refused(laravel, nodes):
    laravel.use(url_of(*nodes))
    laravel.dispatch(["a"])
    fill(nodes)
    laravel.php("Queue::pop(); DB::transaction(function () { Job::dispatch('b'); })")
    assert sum(node.ask("QLEN", "default") for node in nodes) == 1
