"""What is particular to the Laravel driver: leases, waiting, attempts and statistics."""

import time

import pytest
from applications import PhpError, fields, guide, url_of
from processes import PATIENCE, wait_until
from proxy import Proxy

pytestmark = pytest.mark.short
# After an empty round, a worker with this option sleeps for longer than a test waits.
SLEEPY = "--sleep=600"


def push(laravel, arguments):
    return laravel.php(f"return Queue::push(new Job({arguments}))")


def test_the_guides_worker_runs_a_job_and_acknowledges_it(laravel, node):
    laravel.dispatch(['grüße "x" \\ \r\n'])
    assert laravel.finish(laravel.start(*guide("php artisan").split()[1:])) == ['grüße "x" \\ \r\n']
    assert node.unfinished("default") == []


def test_a_large_job_arrives_whole(laravel):
    code = "Queue::pushRaw($body = random_bytes(5_000_000)); return Queue::pop()->getRawBody() === $body"
    assert laravel.php(code)


@pytest.mark.parametrize(
    ("timeout", "option", "lease"),
    [
        (600, "--timeout=5", 610),
        ("null", "--timeout=300", 310),
        (600, "--once", 610),
        ("null", "--once --timeout=300", 90),
        ("null", "--timeout=60", 90),
    ],
)
def test_the_lease_follows_the_effective_timeout(laravel, node, timeout, option, lease):
    job = push(laravel, f"'a', waits: true, timeout: {timeout}")
    laravel.work(*option.split())
    laravel.wait_for(1)
    assert lease - PATIENCE < fields(node.ask("SHOW", job))["next-requeue-within"] / 1000 <= lease + 1
    assert node.renewals() == (lease > 90)


def test_a_job_that_has_outlived_its_lease_is_still_acknowledged(laravel, node):
    laravel.use(url_of(node) + "?retry_after=1")
    laravel.php("Job::dispatch('a'); $late = Queue::pop()")
    wait_until(lambda: laravel.php("return Queue::pop()?->attempts()") == 2, "the job is delivered again")
    laravel.php("$late->delete()")
    assert node.unfinished("default") == []


def test_a_late_release_leaves_the_job_with_its_new_worker(laravel, node):
    job = push(laravel, "'a'")
    laravel.php("$late = Queue::pop()")
    node.ask("ENQUEUE", job)
    assert laravel.php("Queue::pop(); $late->release(); return [Queue::pop(), Queue::size()]") == [None, 1]


def test_a_job_runs_although_its_lease_cannot_be_extended(laravel, node):
    node.ask("ACL", "SETUSER", "default", "-working")
    push(laravel, "'a', timeout: 600")
    worker = laravel.work()
    assert (laravel.finish(worker), laravel.failures()) == (["a"], [])
    assert "NOPERM" in worker.log.read_text()


def test_laravel_counts_the_tries_whatever_the_queues_policy_says(laravel, node):
    node.ask("QCONF", "SET", "default", "max-deliveries", 1, "backoff", "1h..2h", "retry", 0)
    push(laravel, "'a', failures: 9, tries: 9, backoff: [0, 0, 3600]")
    worker = laravel.work()
    assert [run["attempt"] for run in laravel.wait_for(3)] == [1, 2, 3]
    laravel.stop(worker)
    [job] = node.unfinished("default")
    assert fields(fields(node.ask("SHOW", job))["attributes"])["last-error"] == b"RuntimeException: a is broken"


@pytest.mark.parametrize("obstacle", [("CONFIG", "SET", "maxmemory", 1), ("PAUSE", "default", "in")])
def test_a_release_counts_although_the_node_accepts_no_new_job(laravel, node, obstacle):
    push(laravel, "'a'")
    laravel.php("Queue::pop()->release(); $job = Queue::pop()")
    node.ask(*obstacle)
    laravel.php("$job->release()")
    node.ask("PAUSE", "default", "none")
    assert wait_until(lambda: laravel.php("return Queue::pop()?->attempts()"), "the job is back") == 3
    assert len(node.unfinished("default")) == 1


def test_a_release_does_not_undo_queue_clear(laravel, node):
    push(laravel, "'a'")
    laravel.php("$job = Queue::pop(); Queue::clear('default'); $job->release()")
    assert node.unfinished("default") == []


def test_the_ttl_counts_from_the_end_of_the_delay(laravel, node):
    day = 86400
    later = f"return Queue::later({40 * day}, new Job('a'))"
    assert fields(node.ask("SHOW", laravel.php(later)))["ttl"] > 2**30, "there is none by default"
    node.ask("QCONF", "SET", "default", "ttl", "2d")
    assert round(fields(node.ask("SHOW", laravel.php(later)))["ttl"] / day) == 42
    laravel.use(f"{url_of(node)}/0?ttl={3 * day}")
    job = fields(node.ask("SHOW", laravel.php(later)))
    assert (job["delay"], round(job["ttl"] / day), job["retry"]) == (40 * day, 43, 90)


def test_bulk_gives_each_job_its_own_delay(laravel):
    laravel.php("Queue::bulk([new Job('a'), (new Job('b'))->delay(3600), new Job('c')])")
    assert laravel.php("return [Queue::connection()->pendingSize(), Queue::connection()->delayedSize()]") == [2, 1]


def test_the_statistics_cover_all_nodes(laravel, nodes):
    laravel.use(url_of(*nodes))
    methods = "['size', 'pendingSize', 'delayedSize', 'reservedSize', 'creationTimeOfOldestPendingJob']"
    statistics = f"return array_map(fn ($method) => Queue::$method(), {methods})"
    assert laravel.php(statistics) == [0, 0, 0, 0, None]
    began = int(time.time())
    for options in ([], [], [], [], ["DELAY", 600], ["DELAY", 600]):
        nodes[1].ask("ADDJOB", "default", "x", 0, *options)
    nodes[1].ask("GETJOB", "FROM", "default")
    wait_until(lambda: laravel.php(statistics)[:4] == [6, 3, 2, 1], "the jobs are counted")
    assert began - 1 <= laravel.php(statistics)[4] <= time.time()


def test_a_rate_limit_on_the_first_queue_does_not_put_the_worker_to_sleep(laravel, node):
    node.ask("QCONF", "SET", "high", "rate", "20/s")
    laravel.php("foreach (range(1, 30) as $n) Job::dispatch('a')->onQueue('high')")
    laravel.work("--queue=high,low", SLEEPY)
    assert {run["queue"] for run in laravel.wait_for(30)} == {"high"}


def test_an_empty_first_queue_does_not_hold_up_the_next(laravel):
    laravel.php("foreach (range(1, 100) as $n) Job::dispatch('low')->onQueue('low')")
    laravel.php("Job::dispatch('high')->onQueue('high')")
    laravel.work("--queue=high,low", SLEEPY)
    # A second for each job would be longer than the test waits.
    assert laravel.wait_for(101)[0]["name"] == "high"


def test_a_queue_may_be_named_pattern(laravel):
    laravel.php("Job::dispatch('a')->onQueue('low')")
    laravel.work("--queue=pattern,low")
    laravel.wait_for(1)


def test_a_queue_name_with_a_star_is_refused(laravel):
    laravel.dispatch(["a"])
    for call in ("clear('def*')", "pushRaw('x', 'def*')", "pop('def*')"):
        with pytest.raises(PhpError, match=r'InvalidArgumentException: The queue name "def\*" contains \*'):
            laravel.php(f"Queue::{call}")
    assert laravel.php("return Queue::size()") == 1


def test_sigterm_finishes_the_running_job_and_starts_no_other(laravel, node):
    laravel.dispatch(["a", "b"], "waits: true")
    worker = laravel.work()
    laravel.wait_for(1)
    worker.terminate()
    laravel.open_gate()
    assert worker.wait(PATIENCE) == 0
    assert (laravel.names(), len(node.unfinished("default"))) == (["a"], 1)


def test_sigterm_ends_a_blocked_worker_without_its_sleep(laravel, node):
    worker = laravel.work(SLEEPY)
    wait_until(lambda: node.blocked_clients("default"), "the worker blocks")
    laravel.stop(worker)


@pytest.mark.newer
def test_a_paused_queue_is_left_out_of_the_blocking_fetch(laravel):
    laravel.artisan("queue:pause", "disque:high")
    laravel.php("Job::dispatch('paused')->onQueue('high')")
    assert laravel.finish(laravel.work("--queue=high,default")) == []


@pytest.mark.newer
def test_a_queue_may_be_an_enum_or_be_forwarded(laravel, node):
    laravel.php(r"Queue::forward('old', 'fast'); Job::dispatch('a')->onQueue('old')")
    laravel.php(r"Queue::push(new Job('b'), '', App\Lane::Fast)")
    assert node.ask("QLEN", "fast") == 2


def test_the_prefix_of_a_former_sqs_connection_is_ignored(laravel, node):
    laravel.php("config(['queue.connections.disque.prefix' => 'https://sqs.example/1']); Queue::push(new Job('a'))")
    assert node.ask("QLEN", "default") == 1


def test_a_prefix_is_applied_once_through_releases_and_queue_retry(laravel, node):
    laravel.php("config(['queue.connections.disque.queue_prefix' => 'shop.'])")
    laravel.environment["DISQUE_URL"] += "?queue_prefix=shop."
    laravel.php("Queue::bulk([new Job('a', failures: 9)]); Queue::pop()->release()")
    laravel.artisan("queue:work", "--once", "--tries=2")
    laravel.artisan("queue:retry", "all")
    assert (laravel.runs()[0]["queue"], node.ask("QLEN", "shop.default")) == ("default", 1)
    assert laravel.php("return [Queue::clear('default'), Queue::size()]") == [1, 0]


def test_the_next_step_of_a_chain_replaces_the_finished_one(laravel, node):
    """`WorkerState` recognizes that dispatch by the name of a protected method, which Laravel may change."""
    method = r"Illuminate\Queue\CallQueuedHandler::class, 'ensureNextJobInChainIsDispatched'"
    assert laravel.php(f"return method_exists({method})")
    laravel.php("Bus::chain([new Job('a'), new Job('b')])->dispatch()")
    with Proxy(node.port) as proxy:
        proxy.before("\r\nTHEN\r\n", 10, None)
        laravel.use(url_of(proxy))
        laravel.artisan("queue:work", "--max-jobs=2")
        assert (laravel.names(), 10 - proxy.count) == (["a", "b"], 1)
