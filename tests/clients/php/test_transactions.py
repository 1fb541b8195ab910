"""Laravel: each way to end a transaction, against each moment at which the cluster or the process can fail."""

import sqlite3
from contextlib import closing, suppress

import pytest
from applications import Laravel, PhpError, fields, url_of
from processes import PATIENCE, Node, wait_until
from proxy import Proxy
from relay import Relay

SCHEMA = """
    create table orders (id integer primary key);
    create table items (parent integer references orders deferrable initially deferred);
"""
ORDER = "DB::insert('insert into orders default values'); Job::dispatch('a');"
BUG = "throw new DomainException();"
OTHER = "DB::connection('other')"


def transaction(code: str, database: str = "DB::connection()") -> str:
    return f"{database}->transaction(function () {{ {code} }});"


def failing(code: str, error: str = "DomainException") -> str:
    return f"try {{ {code} }} catch ({error}) {{ }}"


#: The ways to end a transaction, in which `%s` stands for its work, and whether they save that.
ENDINGS = {
    "commit": (transaction("%s"), 1),
    "exception": (failing(transaction(f"%s {BUG}")), 0),
    "commit by hand": ("DB::beginTransaction(); %s DB::commit();", 1),
    "rollback by hand": ("DB::beginTransaction(); %s DB::rollBack();", 0),
    "inner rolls back": (transaction(failing(transaction(f"%s {BUG}"))), 0),
    "outer rolls back": (failing(transaction(transaction("%s") + BUG)), 0),
    "later one rolls back": (transaction(transaction("%s") + failing(transaction(BUG))), 1),
    "earlier callback throws": (failing(transaction(f"DB::afterCommit(function () {{ {BUG} }}); %s")), 1),
    "two databases commit": (transaction(transaction("%s", OTHER)), 1),
    "only the other commits": (failing(transaction(transaction("%s", OTHER) + BUG)), 0),
    # Other databases than SQLite end the transaction themselves when they refuse its commit.
    "database refuses the commit": (
        "try { "
        + transaction("%s DB::insert('insert into items values (-1)');")
        + "} catch (PDOException) { DB::getPdo()->inTransaction() && DB::getPdo()->rollBack(); }"
        + transaction(""),
        0,
    ),
}
each_ending = pytest.mark.parametrize(("ending", "saved"), ENDINGS.values(), ids=list(ENDINGS))


@pytest.fixture(autouse=True)
def tables(laravel: Laravel) -> None:
    with closing(sqlite3.connect(laravel.state / "database.sqlite")) as database:
        database.executescript(SCHEMA)


def run(laravel: Laravel, code: str) -> None:
    other = "config(['database.connections.other' => ['driver' => 'sqlite', 'database' => ':memory:']]);"
    laravel.php(f"{other} DB::statement('pragma foreign_keys = on'); {code}")


def state(laravel: Laravel, node: Node) -> tuple[int, int, int]:
    """How many orders are saved, and how many jobs are queued and prepared."""
    with closing(sqlite3.connect(laravel.state / "database.sqlite", timeout=PATIENCE)) as database:
        [orders] = database.execute("select count(*) from orders").fetchone()
    queued = node.ask("QLEN", "default")
    return orders, queued, len(node.unfinished("default")) - queued


def command(node: Node, text: str) -> str:
    """PHP code that sends a command to the node, and waits for its reply."""
    return f"$s = fsockopen('127.0.0.1', {node.port}); fwrite($s, \"{text}\\r\\n\"); fgets($s);"


def roll_back_by_hand(laravel: Laravel) -> None:
    laravel.php("DB::rollBack(0)")


@pytest.mark.short
@each_ending
def test_nothing_fails(laravel: Laravel, node: Node, ending: str, saved: int) -> None:
    node.ask("ACL", "SETUSER", "app", "on", ">right", "%W~default", "+@produce", "+@connection")
    laravel.use(url_of(node, login="app:right@"))
    run(laravel, ending % ORDER + transaction(""))
    assert state(laravel, node) == (saved, saved, 0)


@each_ending
def test_the_cluster_is_down_before_the_dispatch(laravel: Laravel, node: Node, ending: str, saved: int) -> None:
    laravel.use(url_of(node), "deadline=0.1")
    node.kill()
    with pytest.raises(PhpError, match="Unavailable"):
        run(laravel, ending % ORDER)
    roll_back_by_hand(laravel)
    assert laravel.php("return DB::table('orders')->count()") == 0


@each_ending
def test_the_queue_refuses_the_second_job(laravel: Laravel, node: Node, ending: str, saved: int) -> None:
    with pytest.raises(PhpError, match="Refused: PAUSED"):
        run(laravel, ending % (ORDER + command(node, "PAUSE default in") + ORDER))
    roll_back_by_hand(laravel)
    assert state(laravel, node) == (0, 0, 0)


@each_ending
def test_the_queue_would_refuse_the_jobs_at_the_end(laravel: Laravel, node: Node, ending: str, saved: int) -> None:
    node.ask("QCONF", "SET", "default", "max-length", 1)
    run(laravel, ending % (3 * ORDER + command(node, "PAUSE default in")))
    node.ask("PAUSE", "default", "none")
    wait_until(lambda: state(laravel, node) == (3 * saved, 3 * saved, 0), "none is dropped")


@each_ending
def test_the_reply_to_the_dispatch_is_lost(laravel: Laravel, node: Node, ending: str, saved: int) -> None:
    with Relay(node.port) as relay:
        relay.losses = 1
        laravel.use(f"disque://{relay.address}")
        run(laravel, ending % ORDER)
    assert state(laravel, node) == (saved, saved, 1)


@each_ending
def test_the_node_restarts_at_the_end(laravel: Laravel, node: Node, ending: str, saved: int) -> None:
    node.ask("CONFIG", "SET", "appendfsync", "always")
    with Proxy(node.port) as proxy:
        proxy.before("ENQUEUE" if saved else "CANCEL", 1, lambda: (node.kill(), node.start()))
        laravel.use(url_of(proxy), "deadline=30")
        run(laravel, ending % ORDER)
    assert state(laravel, node) == (saved, saved, 0)


@each_ending
@pytest.mark.parametrize("moment", ["in the transaction", "at the end"])
def test_the_process_dies(laravel: Laravel, node: Node, ending: str, saved: int, moment: str) -> None:
    def kill_and_drop_the_command() -> None:
        laravel.producer.kill()
        raise OSError

    with Proxy(node.port) as proxy, pytest.raises(AssertionError, match="the producer printed b''"):
        proxy.before("ENQUEUE" if saved else "CANCEL", 1, kill_and_drop_the_command)
        laravel.use(url_of(proxy))
        run(laravel, ending % (ORDER if moment == "at the end" else f"{ORDER} posix_kill(getmypid(), SIGKILL);"))
    assert state(laravel, node) == (saved if moment == "at the end" else 0, 0, 1)


def test_a_commit_that_fails_is_reported_and_its_job_becomes_a_dead_letter(laravel: Laravel, node: Node) -> None:
    node.ask("ACL", "SETUSER", "app", "on", ">right", "~*", "+@produce", "+@connection")
    laravel.use(url_of(node, login="app:right@"), "ttl=2")
    callback = "DB::afterCommit(fn () => $GLOBALS['isCalled'] = true);"
    run(laravel, transaction(ORDER + callback + command(node, "ACL SETUSER app -@produce")))
    assert laravel.php("return $GLOBALS['isCalled']")
    assert "The transaction has committed, but its jobs may not be queued" in laravel.producer.log.read_text()
    [letter] = wait_until(lambda: node.unfinished("default.dead"), "there is a dead letter")
    assert fields(fields(node.ask("SHOW", letter))["dead-letter"])["reason"] == b"uncommitted"


def test_a_job_is_queued_at_its_place_among_the_callbacks(laravel: Laravel, node: Node) -> None:
    look = "DB::afterCommit(fn () => $GLOBALS['sizes'][] = Queue::connection()->pendingSize());"
    run(laravel, failing(transaction(3 * (look + ORDER) + f"DB::afterCommit(function () {{ {BUG} }});" + ORDER)))
    assert (laravel.php("return $GLOBALS['sizes']"), state(laravel, node)) == ([0, 1, 2], (4, 4, 0))


def test_a_job_that_has_ended_does_not_affect_the_others(laravel: Laravel, node: Node) -> None:
    run(laravel, transaction(ORDER + command(node, "QPURGE default") + ORDER))
    assert state(laravel, node) == (2, 1, 0)
    assert "GONE" in laravel.producer.log.read_text()


def test_a_program_that_exits_in_a_transaction_cancels_its_jobs(laravel: Laravel, node: Node) -> None:
    with suppress(AssertionError):
        run(laravel, transaction(f"{ORDER} exit;"))
    assert (laravel.producer.wait(PATIENCE), state(laravel, node)) == (0, (0, 0, 0))


def test_a_lost_database_connection_leaves_the_job_to_an_operator(laravel: Laravel, node: Node) -> None:
    lose_the_reply = "DB::getPdo()->commit(); DB::setPdo(new PDO('sqlite::memory:'));"
    run(laravel, f"DB::beginTransaction(); {ORDER} {lose_the_reply} {transaction('')}")
    assert state(laravel, node) == (1, 0, 1)
    assert node.unfinished("default")[0].decode() in laravel.producer.log.read_text()


@pytest.mark.short
@pytest.mark.parametrize("name", [*(name for name, (_, saved) in ENDINGS.items() if not saved), "refusal"])
def test_a_unique_job_that_will_not_run_frees_its_lock(laravel: Laravel, node: Node, name: str) -> None:
    dispatch = "App\\UniqueJob::dispatch('a');"
    refusal = command(node, "PAUSE default in") + failing("%s", "Disque\\Refused") + command(node, "PAUSE default none")
    run(laravel, (refusal if name == "refusal" else ENDINGS[name][0]) % dispatch)
    run(laravel, 2 * transaction(dispatch))
    assert state(laravel, node) == (0, 1, 0)


@pytest.mark.short
def test_a_batch_waits_for_the_commit_and_a_job_with_before_commit_does_not(laravel: Laravel) -> None:
    laravel.php("DB::beginTransaction(); Job::dispatch('x'); Bus::batch([new Job('y')])->dispatch(); DB::rollBack()")
    laravel.php("DB::beginTransaction(); Job::dispatch('b'); Bus::batch([new Job('c')])->dispatch()")
    assert laravel.php("Job::dispatch('a')->beforeCommit(); return Queue::connection()->pendingSize()") == 1
    laravel.php("DB::commit()")
    assert sorted(laravel.finish(laravel.work())) == ["a", "b", "c"]


@pytest.mark.short
def test_after_commit_can_be_turned_off(laravel: Laravel, node: Node) -> None:
    laravel.php("config(['queue.connections.disque.after_commit' => false])")
    laravel.php("DB::beginTransaction(); Job::dispatch('a'); DB::rollBack()")
    assert state(laravel, node) == (0, 1, 0)
