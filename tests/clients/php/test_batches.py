"""Laravel's `bulk` adds all jobs or none, also while a node fails."""

import re
import signal
from functools import partial

import pytest
from applications import PhpError, fields, url_of
from processes import start_cluster, wait_until
from proxy import Proxy


def jobs(count, delay="null"):
    return f"array_map(fn ($n) => (new Job((string) $n))->delay({delay}), range(1, {count}))"


def take(node, count):
    """Acknowledges at least `count` jobs, much faster than a worker, and returns their sorted numbers."""
    numbers = []

    def has_enough():
        fetched = node.ask("GETJOB", "TIMEOUT", 1000, "COUNT", 10_000, "FROM", "default") or []
        node.ask("ACKJOB", *(job[1] for job in fetched))
        numbers.extend(int(re.search(rb"name\W+s:\d+:\W+(\d+)", job[2])[1]) for job in fetched)
        return len(numbers) >= count

    wait_until(has_enough, "all jobs are delivered")
    return sorted(numbers)


@pytest.mark.parametrize("rules", ["~* +@all", "~* +@produce", "%W~default +@all", "~* +@all -addjobs"])
def test_a_batch_on_sqlite_finishes_beside_an_idle_worker(laravel, node, rules):
    worker = laravel.work()
    node.ask("ACL", "SETUSER", "app", "on", ">right", "+@connection", *rules.split())
    laravel.use(url_of(node, login="app:right@"))
    wait_until(lambda: node.blocked_clients("default"), "the worker blocks")
    batch = laravel.php(f"return Bus::batch({jobs(50)})->dispatch()->id")
    laravel.finish(worker)
    assert (laravel.failures(), laravel.php(f"return Bus::findBatch('{batch}')->finished()")) == ([], True)


def test_a_refusal_in_the_middle_leaves_no_job(laravel, node, cleanup):
    proxy = cleanup.enter_context(Proxy(node.port))
    proxy.before('700\\";', 1, lambda: node.ask("PAUSE", "default", "in"))
    node.ask("ACL", "SETUSER", "app", "on", ">right", "~default", "+@produce", "+@connection")
    laravel.use(url_of(proxy, login="app:right@"))
    with pytest.raises(PhpError, match="Refused: PAUSED"):
        laravel.php(f"Bus::batch({jobs(1200, '$n % 2')})->dispatch()")
    assert node.unfinished("default") == []


def test_a_batch_finishes_although_further_jobs_are_refused(laravel, node):
    node.ask("QCONF", "SET", "default", "max-length", 1)
    laravel.php("$batch = Bus::batch([new Job('a')])->dispatch()")
    with pytest.raises(PhpError, match="Refused: FULL"):
        laravel.php("$batch->add([new Job('b'), new Job('c'), [new Job('d'), new Job('e')]])")
    laravel.artisan("queue:work", "--max-jobs=1")
    assert laravel.php("return [$batch->fresh()->totalJobs, $batch->fresh()->finished()]") == [1, True]


def test_a_listener_that_throws_leaves_no_job(laravel, node):
    laravel.php(r"$app['events']->listen(fn (Illuminate\Queue\Events\JobQueued $event) => throw new Error('no'))")
    with pytest.raises(PhpError, match="Error: no"):
        laravel.php(f"Queue::bulk({jobs(3)})")
    assert node.unfinished("default") == []


def test_a_batch_may_exceed_the_limits_of_one_command(laravel, nodes):
    laravel.use(url_of(*nodes))
    laravel.php(f"Queue::bulk([new Job(str_repeat('x', 3_000_000)), ...{jobs(25_000, '$n > 24_000 ? $n : 0')}])")
    totals = fields(nodes[0].ask("QSTAT", "default", "GLOBAL"))
    assert (totals["len"], totals["delayed"]) == (24_001, 1000)


def test_a_batch_may_exceed_max_length_unless_the_queue_is_full(laravel, nodes):
    laravel.use(url_of(*nodes))
    nodes[0].ask("QCONF", "SET", "default", "max-length", 10)
    laravel.php(f"Queue::bulk({jobs(1200)})")
    with pytest.raises(PhpError, match="Refused: FULL"):
        laravel.php(f"Queue::bulk({jobs(2)})")
    assert laravel.php("return Queue::size()") == 1200


@pytest.mark.parametrize("count", [3, 5])
@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=["kill", "freeze"])
@pytest.mark.parametrize("moment", ["ADDJOBS", "ENQUEUE", "afterwards"])
def test_a_failover_neither_fails_nor_doubles_a_batch(laravel, cleanup, count, fault, moment):
    """The fault hits the node that gets the command, since the producer also leaves a node that is only slow."""
    nodes, victims, pid_file = start_cluster(cleanup, count), [], laravel.state / "victim"

    def hit(node):
        if not victims:
            victims.append(node)
            pid_file.write_text(str(node.process.pid))
            if moment != "afterwards":
                node.process.send_signal(fault)

    proxies = [cleanup.enter_context(Proxy(node.port)) for node in nodes]
    for proxy, node in zip(proxies, nodes, strict=True):
        proxy.before(*(("ADDJOBS", 2) if moment == "ADDJOBS" else ("ENQUEUE", 1)), partial(hit, node))
    laravel.use(url_of(*proxies), "probe_timeout=1")
    laravel.php(f"Queue::bulk({jobs(1200)}); posix_kill(file('{pid_file}')[0], {int(fault)})")
    [victim] = victims
    survivor = next(node for node in nodes if node is not victim)
    assert take(survivor, 1200) == list(range(1, 1201))
    if fault == signal.SIGSTOP:
        victim.process.send_signal(signal.SIGCONT)
        wait_until(lambda: all(node.sees(count - 1) for node in nodes), "the cluster is whole")
    assert take(survivor, 0) == []


@pytest.mark.parametrize(
    ("command", "on", "off"), [("PAUSE default", "in bcast", "none bcast"), ("CLUSTER LEAVING", "yes", "no")]
)
def test_a_pause_or_a_drain_just_before_the_commit_loses_no_job(laravel, nodes, cleanup, command, on, off):
    proxy = cleanup.enter_context(Proxy(nodes[0].port))
    proxy.before("ENQUEUE", 1, lambda: nodes[0].ask(*f"{command} {on}".split()))
    laravel.use(url_of(proxy, *nodes[1:]), "probe_timeout=2")
    laravel.php(f"Queue::bulk({jobs(600)})")
    nodes[0].ask(*f"{command} {off}".split())
    assert take(nodes[1], 600) == list(range(1, 601))


@pytest.mark.parametrize(("count", "silent", "waits"), [(3, [0], 1), (3, [1], 0), (5, [4], 0), (4, [1, 3], 1)])
def test_a_process_waits_for_a_silent_node_at_most_once(laravel, cleanup, count, silent, waits):
    nodes = start_cluster(cleanup, count)
    proxies = {index: cleanup.enter_context(Proxy(nodes[index].port)) for index in silent}
    laravel.use(url_of(*(proxies.get(index, node) for index, node in enumerate(nodes))), "probe_timeout=1&deadline=30")
    for index in silent:
        nodes[index].process.send_signal(signal.SIGSTOP)
    wait_until(lambda: sum(row[3] != b"1" for row in nodes[2].ask("HELLO")[2:]) == len(silent), "that is noticed")
    laravel.php("$batch = Bus::batch([new Job('0')])->dispatch()")
    laravel.for_each(list(range(1, 40)), "$batch->add([new Job((string) $name)])")
    assert [proxy.connections for proxy in proxies.values()] == [waits] * len(silent)
    assert take(nodes[2], 40) == list(range(40))


def test_a_commit_reaches_a_node_that_was_silent_before(laravel, cleanup):
    first, second = start_cluster(cleanup, 2)
    proxy = cleanup.enter_context(Proxy(second.port))
    laravel.use(url_of(first, proxy), "probe_timeout=1")

    def waits_in_the_next_batch():
        before = proxy.connections
        freezer = "fn (Illuminate\\Queue\\Events\\JobQueued $event) => posix_kill($GLOBALS['pid'], SIGSTOP)"
        laravel.php(f"$GLOBALS['pid'] = {second.process.pid}; $app['events']->listen({freezer})")
        laravel.php(f"Queue::bulk({jobs(1)})")
        second.process.send_signal(signal.SIGCONT)
        wait_until(lambda: {row[3] for row in first.ask("HELLO")[2:]} == {b"1"}, "the node is back")
        return proxy.connections > before

    assert waits_in_the_next_batch()
    wait_until(waits_in_the_next_batch, "the process tries the node again")


@pytest.mark.short
def test_enqueue_runs_a_delayed_or_leased_job_of_a_batch(laravel, node):
    laravel.php(f"Queue::bulk({jobs(1, '3600')})")
    [job] = node.unfinished("default")
    for _ in range(2):
        assert node.ask("ENQUEUE", job) == 1
        assert laravel.php("return Queue::pop()->getJobId()") == job.decode()


def test_a_repeated_commit_neither_delivers_a_job_twice_nor_shortens_its_delay(laravel, node, cleanup):
    """The first commit takes effect, a worker fetches a job, and the reply is lost."""
    proxy = cleanup.enter_context(Proxy(node.port))

    def commit_and_disconnect():
        assert node.ask("ENQUEUE", *node.unfinished("default"), "PREPARED") == 2
        assert len(node.ask("GETJOB", "COUNT", 2, "FROM", "default")) == 1
        node.ask("CLIENT", "KILL", "TYPE", "normal")

    proxy.before("disque-commit:", 1, commit_and_disconnect)
    laravel.use(url_of(proxy))
    laravel.php(f"Queue::bulk({jobs(2, '$n > 1 ? 3600 : 0')})")
    totals = fields(node.ask("QSTAT", "default", "GLOBAL"))
    assert (proxy.count, totals["len"], totals["in-flight"], totals["delayed"]) == (-1, 0, 1, 1)
