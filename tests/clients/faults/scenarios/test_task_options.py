"""Scenarios for the options and arguments of tasks."""

import math

import pytest
from processes import wait_until
from stage import fields, scenario


@scenario(short=True, plain=True)
def test_policy_beats_default_attempts(stage):
    """A task without options gets the attempts of its queue's policy. A task that states its own keeps them."""
    stage.start({"plain": {}, "stated": {"max_attempts": 2}})
    for queue in ("plain", "stated"):
        stage.nodes[0].ask("QCONF", "SET", queue, "max-deliveries", 7, "backoff", "10ms..10ms")
    stage.worker()
    plain, stated = stage.enqueue("plain", "fail"), stage.enqueue("stated", "fail")
    stage.check_end(plain, "failed", starts=7)
    stage.check_end(stated, "failed", starts=2)


@scenario(plain=True)
def test_policy_beats_default_backoff(stage):
    """A task without a backoff waits as long as its queue's policy says. A task that states its own does not."""
    stage.start({"plain": {"max_attempts": 3}, "stated": {"max_attempts": 3, "backoff": 0.1}})
    for queue in ("plain", "stated"):
        stage.nodes[0].ask("QCONF", "SET", queue, "backoff", "1h..1h")
    stage.worker()
    plain, stated = stage.begin("plain", "fail"), stage.enqueue("stated", "fail")
    stage.check_end(stated, "failed", starts=3)

    def check_still_waits():
        assert len(stage.events("started", plain)) == 1, "the job was retried before the policy's delay"

    stage.observe(2, check_still_waits)


@scenario(plain=True)
def test_attempts_that_only_the_worker_states(stage, worker):
    """They apply to a job that was added before the worker started. Its dead letter has the error."""
    if worker == "django":
        pytest.xfail("its tasks share a queue, so a worker declares only the backend's options")
    stage.start({"mail": {}})
    mail = stage.enqueue("mail", "fail")
    stage.worker(tasks={"mail": {"max_attempts": 30, "backoff": 0.01}})
    stage.check_end(mail, "failed", starts=30)
    [node] = stage.nodes
    assert b"Transient" in fields(node.ask("SHOW", node.ask("QPEEK", "mail.dead", 1)[0][1]))["last-error"]


@scenario()
def test_concurrency(stage):
    """Videos take only their share of the slots, so a mail overtakes them. None of them uses up an attempt."""
    stage.start({"video": {"concurrency": 2, "max_attempts": 1}, "mail": {}}, slots=3)
    videos = [stage.enqueue("video", "hold") for _ in range(6)]
    stage.worker()
    wait_until(lambda: len(stage.events("started")) >= 2, "two videos run")
    stage.finish_once(stage.enqueue("mail"))
    assert stage.nodes[0].ask("QLEN", "video") == 4, "the other videos are not left for other workers"
    stage.finish_once(*videos)
    running = 0
    for event in stage.events():
        running += {"started": 1, "done": -1}.get(event.word, 0) if event.name.startswith("video") else 0
        assert running <= 2, "three videos ran at once"


@scenario()
def test_retry_by_error_type(stage):
    """An error that `retry_on` lacks or `give_up_on` names ends a job at once. Other errors are retried."""
    thrice = {"max_attempts": 3, "backoff": 0.1}
    stage.start({"listing": {**thrice, "retry_on": "Transient"}, "excluding": {**thrice, "give_up_on": "Permanent"}})
    stage.worker()
    for task in ("listing", "excluding"):
        permanent, transient = stage.enqueue(task, "reject"), stage.enqueue(task, "fail")
        stage.check_end(permanent, "failed", starts=1)
        stage.check_end(transient, "failed", starts=3)


@scenario()
def test_queue_prefix(stage):
    """Two applications with the same tasks and different prefixes do not run each other's jobs."""
    stage.start({"mail": {}})
    stage.worker(queue_prefix="staging.")
    stage.new_producer(queue_prefix="production.")
    foreign = stage.enqueue("mail")
    stage.new_producer(queue_prefix="staging.")
    stage.finish_once(stage.enqueue("mail"))
    assert fields(stage.nodes[0].ask("SHOW", foreign.id))["queue"] == b"production.mail"
    assert not stage.events("started", foreign)
    stage.worker(queue_prefix="production.")
    stage.wait("done", foreign)


@scenario("deploy-window")
def test_unknown_field(stage):
    """An old worker leaves a job with a new field to a newer worker, and keeps running the jobs that it understands."""
    stage.start({"mail": {"max_attempts": 1}})
    old = stage.worker()
    stage.new_producer(has_new_field=True)
    newer = stage.enqueue("mail")
    wait_until(lambda: stage.state(newer) != "waiting", "the old worker has seen the job")
    stage.new_producer()
    stage.finish_once(stage.enqueue("mail"))
    stage.stop(old)
    assert not stage.events("started", newer), "the old worker has run the job without its new field"
    stage.worker(has_new_field=True)
    stage.finish_once(newer)
    assert stage.wait("done", newer).detail == "new"


@scenario("keys")
def test_debouncing_across_the_end_of_a_run(stage):
    """A change after a run replaces the one that has arrived during it, and does not wait for that one's delay."""
    stage.start({"index": {}}, nodes=3)
    stage.worker()
    running = stage.enqueue("index", "hold", command="debounce 0")
    for _ in range(3):
        stage.wait("started", running)
        during = stage.enqueue("index", command="debounce 3600")
        stage.finish_once(running)
        running = stage.enqueue("index", "hold", command="debounce 0")
        stage.check_end(during, "cancelled", starts=0)


@scenario("keys")
def test_debouncing_by_a_user_who_may_only_produce(stage):
    stage.start({"index": {}})
    stage.nodes[0].ask("ACL", "SETUSER", "web", "on", ">secret", "~*", "+@connection", "+@produce")
    stage.new_producer(url=stage.nodes[0].url.replace("://", "://web:secret@"))
    *_, last = (stage.enqueue("index", command="debounce 3600") for _ in range(3))
    assert stage.nodes[0].unfinished("index") == [last.id.encode()]


@scenario("keys")
def test_ttl_and_delay(stage):
    """A TTL counts from the end of the delay."""
    stage.start({"remind": {"ttl": 300}})
    for delay, minutes in [(60, 6), (300, 10), (7200, 125)]:
        shown = fields(stage.nodes[0].ask("SHOW", stage.enqueue("remind", command=f"debounce {delay}").id))
        assert (math.ceil(shown["ttl"] / 60), shown["retry"]) == (minutes, 30)
