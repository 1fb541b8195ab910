"""Scenarios for tasks that fail: the final hook, the stored error, and cancelling a dead letter."""

import signal

import pytest
from lossy_proxy import LossyProxy
from processes import wait_until
from stage import fields, scenario

RETRIED_LATE = {"max_attempts": 3, "backoff": 600}


def check_final(stage, worker, *jobs):
    """Check that the worker reports the dead letter of each job once, and no other."""
    wait_until(lambda: worker.log.read_text().count("is dead-lettered") >= len(jobs), "the dead letters are logged")
    has_hook = "final-hook" in stage.kind.features
    wait_until(lambda: not has_hook or len(stage.events("final")) >= len(jobs), "the hooks have run")
    stage.stop(worker)
    assert worker.log.read_text().count("is dead-lettered") == len(jobs)
    if has_hook:
        assert sorted(event.name for event in stage.events("final")) == sorted(job.name for job in jobs)


def last_error(node, id):
    return wait_until(lambda: fields(node.ask("SHOW", id)).get("last-error"), "the job has failed").decode()


@scenario(short=True)
def test_final_hook_at_the_end_of_the_ttl(stage):
    """A failure is final if the TTL ends before the next attempt."""
    stage.start(dict.fromkeys(["short", "long"], RETRIED_LATE), has_final_hook=True)
    stage.nodes[0].ask("QCONF", "SET", "short", "ttl", 300)
    worker = stage.worker()
    last_error(stage.nodes[0], stage.enqueue("long", "fail").id)
    check_final(stage, worker, stage.enqueue("short", "fail"), stage.enqueue("short", "try-again:busy"))


@scenario("supervisor")
def test_final_hook_after_a_hung_process_at_the_end_of_the_ttl(stage):
    stage.start({"short": {**RETRIED_LATE, "time_limit": 0.5}}, has_final_hook=True)
    stage.nodes[0].ask("QCONF", "SET", "short", "ttl", 300)
    check_final(stage, stage.worker(), stage.enqueue("short", "hang"))


@scenario()
def test_final_hook_of_a_worker_that_may_only_consume(stage):
    stage.start({"mail": {"max_attempts": 2}}, has_final_hook=True)
    stage.nodes[0].ask("ACL", "SETUSER", "worker", "on", ">secret", "~*", "+@connection", "+@consume")
    worker = stage.worker(url=stage.nodes[0].url.replace("://", "://worker:secret@"))
    check_final(stage, worker, stage.enqueue("mail", "fail"))


@scenario()
@pytest.mark.parametrize("stop", [signal.SIGTERM, signal.SIGKILL], ids=["stopped", "killed"])
def test_final_hook_after_a_failover(stage, stop):
    """The worker's node ends during the last attempt."""
    stage.start({"mail": {"max_attempts": 1}}, nodes=3, has_final_hook=True)
    worker = stage.worker()
    job = stage.begin("mail", "hold", "sleep:0.5", "fail")
    [node] = [node for node in stage.nodes if fields(node.ask("SHOW", job.id, "WORKER"))["in-flight"]]
    node.process.send_signal(stop)
    stage.release(job)
    check_final(stage, worker, job)


@scenario()
def test_final_hook_after_a_lost_reply(stage):
    stage.start({"mail": {"max_attempts": 1}}, server={"is_hidden": True}, has_final_hook=True)
    proxy = stage.enter_context(LossyProxy(stage.nodes[0].port))
    proxy.loses_next_dead = True
    check_final(stage, stage.worker(url=proxy.url), stage.enqueue("mail", "fail"))
    assert not proxy.loses_next_dead, "no reply was lost"


@scenario()
def test_cause_of_a_retry_and_of_giving_up(stage):
    """The cause is stored and logged, and the trace has the task's line."""
    stage.start({"mail": {}})
    node, worker = stage.nodes[0], stage.worker()
    retried = last_error(node, stage.enqueue("mail", "try-again:throttled").id)
    stage.check_end(stage.enqueue("mail", "give-up:bounced"), "failed", starts=1)
    given_up = last_error(node, node.ask("QPEEK", "mail.dead", 1)[0][1])
    assert retried.splitlines()[0].endswith("(caused by Transient: throttled)")
    assert "Transient: bounced" in given_up
    assert "throttled" in worker.log.read_text()
    if "interpreted" in stage.kind.features:
        assert "programs/steps." in retried and "programs/steps." in given_up


@scenario()
def test_one_group_for_each_cause_of_a_long_error(stage):
    stage.start({"save": {"max_attempts": 1}})
    stage.worker()
    for name, cause in [("ann", "locked"), ("bob", "locked"), ("eve", "full"), ("joe", "gone"), ("sue", "gone")]:
        stage.check_end(stage.enqueue("save", f"wrap:{cause}", name=name), "failed")
    wrapper = f"Permanent: cannot insert {'column, ' * 80}ann"
    for error, count in [(f"{wrapper} (caused by Transient: locked)", 2), (wrapper, 3)]:
        assert stage.nodes[0].ask("CANCEL", "IN", "save", "STATE", "dead", "ERROR", error) == count


@scenario()
@pytest.mark.parametrize("replicas", [1, 2, 3])
def test_cancelling_a_failed_task(stage, replicas):
    """The caller learns that it is too late, and can delete the dead letter, also at a node without a replica."""
    stage.start({"charge": {"max_attempts": 1}}, nodes=3)
    node = stage.nodes[0]
    node.ask("QCONF", "SET", "*", "replicate", replicas)
    worker = stage.worker()
    stage.check_end(failed := stage.enqueue("charge", "fail"), "failed")
    stage.check_end(succeeded := stage.enqueue("charge"), "succeeded")
    stage.stop(worker)
    waiting = stage.enqueue("charge")
    stage.new_producer(url=stage.nodes[1].url)
    assert [stage.call("cancel", "charge", job.id) for job in (failed, succeeded, waiting)] == ["0", "0", "1"]
    assert any(each.unfinished("charge.dead") for each in stage.nodes)
    if "discard" not in stage.kind.features:
        return
    assert [stage.call("discard", "charge", job.id) for job in (failed, succeeded, waiting)] == ["1", "0", "1"]
    wait_until(lambda: not any(each.unfinished("charge.dead") for each in stage.nodes), "the dead letter is gone")
    assert (stage.state(failed), stage.state(succeeded)) == ("failed", "succeeded")
