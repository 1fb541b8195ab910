"""A job that waits for its retry is a failure for the server, and still counts for the framework."""

import re

import pytest
from applications import PhpError, fields, url_of
from processes import start_cluster, wait_until
from proxy import Proxy

SIZES = "return [Queue::size(), Queue::connection()->delayedSize()]"


def retrying(node):
    return [fields(job) for job in node.ask("JSCAN", "BUSYLOOP", "STATE", "retrying", "REPLY", "all")[1]]


def fail_for_an_hour(app, names):
    app.environment["RETRY_DELAY"] = "3600000"
    app.dispatch(names, "failures: 9, tries: 9, backoff: [3600]" if app.queue == "default" else "fails: true")
    worker = app.work()
    app.wait_for(len(names))
    app.stop(worker)


def test_a_retry_has_its_class_error_and_trace(app, node):
    fail_for_an_hour(app, ["a", "€" * 5000])
    plain, long = sorted(retrying(node), key=lambda job: len(job["body"]))
    assert re.search(rb'"App\\\\(Job|Message)"', plain["body"][:100])
    assert re.match(rb"RuntimeException: a is broken\n#0 \S+/(Job|Handler).php\(\d+\)\n#1 ", plain["last-error"])
    assert re.match(r"RuntimeException: €+\n#0 ", long["last-error"].decode())
    assert plain["next-requeue-within"] > 3_000_000
    assert len(node.unfinished(app.queue)) == 2


def test_a_retry_that_falls_due_is_behind_the_jobs_that_waited(app, node):
    app.environment["RETRY_DELAY"] = "1000"
    app.dispatch(["broken"], "failures: 1, tries: 2, backoff: [1]" if app.queue == "default" else "fails: true")
    app.dispatch(["a", "b"], "waits: true")
    app.work()
    app.wait_for(1, "a")
    wait_until(lambda: node.ask("QLEN", app.queue) == 2, "the retry is due")
    app.open_gate()
    assert [run["name"] for run in app.wait_for(4)][:4] == ["broken", "a", "b", "broken"]


def test_the_size_counts_each_retry_of_five_nodes_once(laravel, cleanup):
    nodes = start_cluster(cleanup, 5)
    laravel.use(url_of(*nodes))
    fail_for_an_hour(laravel, ["a"] * 20)
    laravel.use(url_of(nodes[-1]))
    wait_until(lambda: laravel.php(SIZES) == [20, 20], "the retries are counted")
    for job in retrying(nodes[0]):
        nodes[0].ask("WORKING", job["id"])
        nodes[0].ask("NACK", job["id"], "DELAY", "100ms")
    wait_until(lambda: laravel.php(SIZES) == [20, 0], "the retries are due")


def test_the_size_counts_the_retries_of_a_worker_without_qstat(laravel, node):
    node.ask("ACL", "SETUSER", "default", "-qstat", "-client|setname")
    fail_for_an_hour(laravel, ["a"])
    node.ask("ACL", "SETUSER", "default", "+qstat")
    assert laravel.php(SIZES) == [1, 1]


def test_the_attempt_counts_although_the_worker_dies_before_it_records_the_failure(laravel, node, cleanup):
    proxy = cleanup.enter_context(Proxy(node.port))
    laravel.use(url_of(proxy))
    worker = laravel.work()

    def crash():
        worker.kill()
        raise OSError

    proxy.before("REASON", 1, crash)
    laravel.dispatch(["a"], "failures: 1, tries: 2, backoff: [1]")
    wait_until(worker.poll, "the worker is dead")
    assert node.ask("ENQUEUE", "IN", "default", "STATE", "delayed") == 1
    assert laravel.php("return Queue::pop()->attempts()") == 2


def test_a_step_is_retried_if_it_throws_after_its_chain_has_replaced_it(laravel):
    laravel.php("Bus::chain([new Job('a'), (new Job('b'))->delay(3600)])->dispatch(); $step = Queue::pop()")
    laravel.php(r"$app['events']->listen(fn (Illuminate\Queue\Events\JobQueued $event) => throw new Error('no'))")
    with pytest.raises(PhpError, match="Error: no"):
        laravel.php("$step->fire()")
    assert laravel.php("$step->release(); return [Queue::pop()?->attempts(), Queue::size()]") == [2, 2]


def test_a_worker_without_nack_retries_a_job(app, node):
    node.ask("ACL", "SETUSER", "default", "-nack")
    app.environment["RETRY_DELAY"] = "1000"
    app.dispatch(["a"], "failures: 1, tries: 2, backoff: [1]" if app.queue == "default" else "fails: true")
    worker = app.work()
    wait_until(lambda: len(app.runs()) > 1 or "NOPERM" in worker.log.read_text(), "the job is retried or refused")
    assert "NOPERM" not in worker.log.read_text()
