"""Laravel's features give the same results on disque as with its Redis driver, which runs on Valkey here."""

import signal

import pytest
from applications import PhpError
from incidents.processes import Process
from processes import PATIENCE, wait_until
from servers import free_port


@pytest.fixture(params=["disque", "redis"])
def app(request, laravel, cleanup, tmp_path):
    if request.param == "redis":
        port = free_port()
        valkey = Process(["valkey-server", "--port", port, "--bind", "127.0.0.1"], tmp_path / "valkey.log")
        cleanup.callback(valkey.kill)
        valkey.start()
        wait_until(lambda: "Ready to accept" in valkey.log.read_text(), "Valkey is ready")
        laravel.environment |= {"QUEUE_CONNECTION": "redis", "REDIS_PORT": str(port)}
    return laravel


def test_a_delay_may_be_a_number_a_date_or_an_interval(app):
    began = app.php("""
        $began = time();
        foreach ([2, now()->addSeconds(2), new DateInterval('PT2S')] as $delay) Job::dispatch('late')->delay($delay);
        foreach ([0, -5, now()->subHour()] as $delay) Job::dispatch('now')->delay($delay);
        Job::dispatch('never')->delay(now()->addDays(40));
        return $began
    """)
    worker = app.work()
    assert all(run["at"] >= began + 2 for run in app.wait_for(3, "late"))
    assert sorted(app.finish(worker)) == ["late"] * 3 + ["now"] * 3


def test_a_failing_job_follows_its_backoff_list_until_its_last_try(app):
    app.dispatch(["a"], "failures: 9, tries: 3, backoff: [0, 2]")
    worker = app.work()
    [(name, exception)] = wait_until(app.failures, "the job has failed")
    app.finish(worker)
    runs = app.runs("a")
    assert (name, [run["attempt"] for run in runs]) == ("a", [1, 2, 3])
    assert exception.startswith("RuntimeException: a is broken")
    # The Redis driver counts whole seconds.
    assert runs[2]["at"] >= int(runs[1]["at"]) + 2


def test_a_released_job_returns_behind_the_waiting_jobs(app):
    app.dispatch(["broken"], "failures: 2, tries: 3")
    app.dispatch(["a", "b"])
    app.work()
    runs = [(run["name"], run["attempt"]) for run in app.wait_for(5)]
    assert runs == [("broken", 1), ("a", 1), ("b", 1), ("broken", 2), ("broken", 3)]


def test_the_size_includes_a_job_in_its_backoff(app):
    app.dispatch(["a"])
    assert app.php("Queue::pop()->release(3600); return [Queue::pop(), Queue::size()]") == [None, 1]


def test_a_timeout_kills_the_worker_and_fails_the_job_on_its_last_try(app):
    app.dispatch(["slow"], "waits: true, timeout: 1")
    assert app.work().wait(PATIENCE) == -signal.SIGKILL
    assert [name for name, _ in app.failures()] == ["slow"]
    assert app.php("return Queue::size()") == 0


def test_the_job_of_a_killed_worker_returns_as_its_second_attempt(app):
    app.environment["RETRY_AFTER"] = "2"
    app.environment["DISQUE_URL"] += "?retry_after=2"
    app.dispatch(["a"], "waits: true, tries: 2")
    worker = app.work("--timeout=0")
    app.wait_for(1)
    worker.kill()
    app.work()
    assert [run["attempt"] for run in app.wait_for(2)] == [1, 2]


def test_a_chain_runs_in_order_and_ends_at_a_failure(app):
    app.php("Bus::chain([new Job('a'), new Job('b'), new Job('c', failures: 1), new Job('d')])->dispatch()")
    worker = app.work()
    wait_until(app.failures, "the third job has failed")
    assert app.finish(worker) == ["a", "b", "c"]


def test_a_batch_finishes(app):
    batch = app.php("return Bus::batch([new Job('a'), new Job('b', shouldBeEncrypted: true)])->dispatch()->id")
    worker = app.work()
    assert app.finish(worker) == ["a", "b"]
    assert app.php(f"return Bus::findBatch('{batch}')->finished()")


def test_a_unique_job_is_added_again_only_after_it_has_run(app):
    app.php(r"App\UniqueJob::dispatch('a'); App\UniqueJob::dispatch('b')")
    worker = app.work()
    app.dispatch(["between"])
    app.wait_for(1, "between")
    app.php(r"App\UniqueJob::dispatch('c')")
    assert app.finish(worker) == ["a", "between", "c"]


def test_after_commit_waits_for_the_commit_and_drops_the_job_at_a_rollback(app):
    app.php("config(['queue.connections.' . config('queue.default') . '.after_commit' => true])")
    app.php("DB::beginTransaction(); Job::dispatch('rolled back'); DB::rollBack()")
    assert app.php("DB::beginTransaction(); Job::dispatch('committed'); return Queue::size()") == 0
    app.php("DB::commit()")
    assert app.finish(app.work()) == ["committed"]


def test_queue_retry_runs_a_failed_job_again(app):
    app.dispatch(["a"], "failures: 1")
    app.artisan("queue:work", "--once")
    app.artisan("queue:retry", "all")
    assert app.failures() == []
    app.artisan("queue:work", "--once")
    assert ([run["attempt"] for run in app.runs()], len(app.failures())) == ([1, 1], 1)


def test_queue_clear_removes_the_waiting_delayed_and_reserved_jobs_of_one_queue(app):
    app.php("""
        Job::dispatch('a'); Job::dispatch('b'); Job::dispatch('c')->delay(60); Job::dispatch('d')->onQueue('default2');
        Queue::pop()
    """)
    assert app.php("return Queue::size()") == 3
    assert "Cleared 3 jobs" in app.artisan("queue:clear")
    assert app.php("return [Queue::size(), Queue::size('default2')]") == [0, 1]


def test_a_release_wins_over_delete_and_fail(app):
    names = ["delete release", "release delete", "release release", "delete release release", "fail release", "delete"]
    app.for_each(names, "Job::dispatch($name, tries: 2, calls: explode(' ', $name))")
    worker = app.work()
    app.wait_for(11)
    app.finish(worker)
    assert [[run["attempt"] for run in app.runs(name)] for name in names] == [[1, 2]] * 5 + [[1]]


def test_a_job_that_has_thrown_counts_until_it_is_cleared(app):
    app.dispatch(["a"], "failures: 1, tries: 2, backoff: [3600]")
    app.artisan("queue:work", "--once")
    assert app.php("return [Queue::size(), Queue::clear('default'), Queue::size()]") == [1, 1, 0]


def test_a_job_that_fails_afterwards_has_still_dispatched_its_child(app):
    app.dispatch(["a"], "children: ['b'], failures: 1")
    worker = app.work()
    app.wait_for(2)
    assert (app.finish(worker), len(app.failures())) == (["a", "b"], 1)


@pytest.mark.parametrize("after_commit", ["false", "true"])
def test_a_batch_with_a_job_that_cannot_be_encoded_adds_nothing(app, after_commit):
    app.php(f"config(['queue.connections.' . config('queue.default') . '.after_commit' => {after_commit}])")
    with pytest.raises(PhpError, match="Unable to JSON encode"):
        app.php("Bus::batch([new Job('a'), new Job('b'), new Job(chr(255))])->dispatch()")
    # In Laravel 8, the Redis connection stays in its pipeline.
    app.producer = None
    assert app.php("return Queue::size()") == 0


def test_bulk_keeps_the_order_raises_events_and_follows_the_transaction(app):
    app.php("config(['queue.connections.' . config('queue.default') . '.after_commit' => false])")
    app.php(r"""
        $queued = new ArrayObject();
        $app['events']->listen(fn (Illuminate\Queue\Events\JobQueued $event) => $queued[] = $event->id);
        Queue::bulk([]);
        DB::beginTransaction(); Queue::bulk([(new Job('never'))->afterCommit(), 'key' => new Job('a')]); DB::rollBack();
        DB::beginTransaction(); Queue::bulk([(new Job('d'))->afterCommit(), new Job('b'), new Job('c')])
    """)
    assert app.php("return Queue::size()") == 3
    ids = app.php("DB::commit(); while ($job = Queue::pop()) { $job->fire(); $ids[] = $job->getJobId(); } return $ids")
    assert (app.names(), ids) == (list("abcd"), app.php("return (array) $queued"))


def test_a_batch_of_chains_finishes(app):
    batch = app.php("return Bus::batch([[new Job('a'), new Job('c')], new Job('b')])->dispatch()->id")
    app.work()
    wait_until(lambda: app.php(f"return Bus::findBatch('{batch}')->finished()"), "the batch has finished")
    assert app.names() == list("abc")
