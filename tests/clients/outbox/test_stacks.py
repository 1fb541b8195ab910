"""The outbox in real stacks: with a pooler, a failover, stricter settings, roles and metrics."""

import os
import signal

import guide
import pgbouncer
import psycopg
import pytest
from processes import start_cluster, wait_until
from shop import Shop, call

KINDS = ["threads", "asyncio", "asyncio-psycopg2", "node"]
every_kind = pytest.mark.parametrize("worker", [*KINDS, "go", "go-pq", "java"])
with_metrics = pytest.mark.parametrize("worker", KINDS)
OTHERS = "FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()"
DATABASE_ERRORS, SEND_ERRORS = (f'errors_total{{reason="{reason}"}}' for reason in ("database", "send"))
HEALTH_PORT = ("--health-port", "127.0.0.1:0")


@pytest.fixture
def url(database_server):
    return database_server.new_database()


@pytest.fixture
def new_shop(worker, url, tmp_path, cleanup):
    nodes = start_cluster(cleanup, 1)
    return lambda **environment: Shop(worker, url, nodes, tmp_path, cleanup, **environment)


@pytest.fixture
def shop(new_shop):
    return new_shop()


def alter_database(shop, setting):
    [(name,)] = shop.sql("SELECT current_database()")
    shop.sql(f"ALTER DATABASE {name} {setting}")


def health_port(shop):
    """The programs of Go and Java serve no metrics."""
    return () if shop.compiled else HEALTH_PORT


def has_logged(shop, text):
    return text in "".join(shop.lines("worker.log"))


@every_kind
def test_the_sender_works_behind_pgbouncer(new_shop, url, cleanup):
    shop = new_shop(DATABASE_URL=cleanup.enter_context(pgbouncer.started(url)), POOLER="yes")
    shop.start_workers(2, *health_port(shop))
    shop.order(call("rolled back"), end="rollback")
    for number in range(30):
        shop.order(call(number, group="g"))
    wait_until(lambda: has_logged(shop, "disque_outbox") or not shop.rows(), "the rows are sent")
    assert not has_logged(shop, "disque_outbox")
    assert shop.shipped() == list(map(str, range(30)))


@every_kind
def test_the_sender_leaves_a_connection_that_has_become_read_only(shop):
    shop.order(call("a"))
    alter_database(shop, "SET default_transaction_read_only = on")
    shop.start_workers(1)
    wait_until(lambda: has_logged(shop, "read-only transaction"), "the sender has failed")
    # Only new connections are writable, as when a name has moved to the new primary.
    alter_database(shop, "RESET default_transaction_read_only")
    assert shop.shipped() == ["a"]


@every_kind
def test_polls_take_no_part_in_serializable_transactions(shop, url):
    alter_database(shop, "SET default_transaction_isolation = serializable")
    with psycopg.connect(url) as application:
        # PostgreSQL keeps the predicate locks of each serializable transaction that overlaps this one.
        application.execute("SELECT * FROM orders")
        shop.start_workers(1, *health_port(shop))
        shop.order(call("a"))
        assert shop.shipped() == ["a"]
        assert not shop.sql("SELECT 1 FROM pg_locks WHERE mode = 'SIReadLock' AND relation = 'disque_outbox'::regclass")


@every_kind
def test_workers_take_over_from_a_sender_that_froze_while_it_took_the_lock(shop, url):
    shop.order(call("a"))
    with psycopg.connect(url) as blocker:
        blocker.execute("LOCK disque_outbox IN SHARE MODE")
        shop.start_workers(1, "--only", "idle")
        wait_until(lambda: shop.sql(f"SELECT 1 {OTHERS} AND wait_event_type = 'Lock'"), "the sender waits")
        os.kill(sender := int(shop.lines("started")[0]), signal.SIGSTOP)
    shop.start_workers(1)
    assert shop.shipped() == ["a"]
    os.kill(sender, signal.SIGCONT)
    shop.order(call("b"))
    assert shop.shipped() == ["a", "b"]


@every_kind
def test_the_grants_of_the_guide_suffice(shop, new_shop, url):
    producer, sender = (f"{role}_{shop.port}" for role in ("producer", "worker"))
    grants = guide.example("sql\nGRANT").replace("producer", producer).replace("worker", sender)
    shop.sql(
        f"CREATE ROLE {producer} LOGIN; CREATE ROLE {sender} LOGIN; GRANT INSERT ON orders TO {producer}; {grants}"
    )
    restricted = new_shop(DATABASE_URL=url.replace("postgres@", f"{producer}@"), MIGRATED="yes")
    restricted.order(call("refused", replicate=9), call("a"))
    shop.start_workers(1, *health_port(shop), DATABASE_URL=url.replace("postgres@", f"{sender}@"))
    wait_until(lambda: [bool(row.error) for row in shop.rows()] == [True], "only the refused row is left")
    wait_until(lambda: shop.lines("shipped") == ["a"], "the other has run")
    assert not has_logged(shop, "the table cannot")
    assert shop.compiled or shop.metrics()[DATABASE_ERRORS] == 0


@with_metrics
def test_metrics_show_a_missing_table_and_an_unsent_row(shop):
    shop.sql("ALTER TABLE disque_outbox RENAME TO hidden")
    shop.start_workers(2, *HEALTH_PORT)
    wait_until(lambda: shop.metrics().get(DATABASE_ERRORS, 0) > 0, "errors are counted")
    assert "oldest_row_age_seconds" not in shop.metrics()
    shop.sql("ALTER TABLE hidden RENAME TO disque_outbox")
    wait_until(lambda: shop.metrics().get("oldest_row_age_seconds") == 0, "the table is empty")
    assert shop.metrics()[SEND_ERRORS] == 0
    shop.order(call("refused", replicate=9))
    shop.sql("UPDATE disque_outbox SET created = created - interval '1 hour' WHERE id > 0")
    wait_until(lambda: 3600 <= shop.metrics()["oldest_row_age_seconds"] < 7200, "the row is old")
    wait_until(lambda: shop.metrics()[SEND_ERRORS] > 0, "its failure is counted")
    shop.sql("DELETE FROM disque_outbox WHERE id > 0")
    wait_until(lambda: shop.metrics()["oldest_row_age_seconds"] == 0, "the table is empty again")


@with_metrics
def test_metrics_show_a_sender_that_hangs(shop, url):
    with psycopg.connect(url) as blocker:
        blocker.execute("LOCK disque_outbox")
        shop.start_workers(1, *HEALTH_PORT)
        wait_until(lambda: shop.metrics().get("last_check_age_seconds", 0) > 3, "no check succeeds")
    wait_until(lambda: shop.metrics()["last_check_age_seconds"] < 3, "checks succeed")


@with_metrics
def test_a_worker_without_an_outbox_has_no_such_metrics(shop):
    shop.start_workers(1, *HEALTH_PORT, WITHOUT_OUTBOX="yes")
    shop.disque.call("ship", '{"name":"direct"}')
    assert shop.metrics() == {}
