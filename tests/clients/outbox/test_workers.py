"""The outbox in applications under `disque-worker`, with faults of producers, senders, nodes and the database."""

import contextlib
import http.client
import itertools
import os
import random
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import sqlalchemy
from installations import ENVIRONMENT
from processes import PATIENCE, wait_until
from shop import DRIVERS, Shop, call, frozen

from resp import Client

every_kind = pytest.mark.parametrize("worker", DRIVERS)
on_postgres = pytest.mark.parametrize("worker", ["threads", "asyncio", "node", "go", "java"])
KILLS = 8


@pytest.fixture
def shop(worker, open_shop, tmp_path, cleanup):
    return open_shop(worker, tmp_path, cleanup)


def names(count):
    return [str(number) for number in range(count)]


def await_error(shop, text=""):
    wait_until(lambda: any(row.error and text in row.error for row in shop.rows()), f"a row has the error {text!r}")


@contextlib.contextmanager
def ordering(shop):
    """Run transactions in the background, of which every third is rolled back."""
    stop = threading.Event()

    def order():
        for number in itertools.takewhile(lambda _: not stop.wait(0.01), itertools.count()):
            with contextlib.suppress(ConnectionError, http.client.HTTPException):
                calls = [call(f"{number}-{each}") for each in range(3)]
                shop.order(*calls, end="commit" if number % 3 else "rollback", hold=0.02)

    with ThreadPoolExecutor() as threads:
        load = threads.submit(order)
        try:
            yield
        finally:
            stop.set()
    load.result()


def assert_each_order_is_shipped_once(shop):
    orders = sorted(name for (name,) in shop.sql("SELECT name FROM orders"))
    assert orders and sorted(shop.shipped()) == orders


def await_progress(shop):
    count = len(shop.lines("shipped"))
    wait_until(lambda: len(shop.lines("shipped")) > count + 10, "more jobs have run")


def test_the_node_api(database_server):
    program = os.path.join(os.path.dirname(__file__), "api.test.mjs")
    environment = ENVIRONMENT | {"DATABASE_URL": database_server.new_database()}
    subprocess.run(["node", "--test-reporter=spec", program], env=environment, check=True, timeout=PATIENCE)


@every_kind
def test_three_workers_keep_the_order_of_a_group_and_stop_cleanly(shop):
    supervisor = shop.start_workers(3)
    shop.order(*(call(number, group="g") for number in range(300)))
    for number in range(300, 400):
        shop.order(call(number, group="g"))
    assert shop.shipped() == names(400)
    supervisor.terminate()
    assert supervisor.wait(PATIENCE) == 0
    assert not shop.is_locked() and "disque_outbox" not in "".join(shop.lines("worker.log"))


@pytest.mark.parametrize("worker", ["threads", "asyncio", "node", "go", "java", "threads-sqlite"])
def test_each_committed_task_runs_once_while_producers_and_senders_are_killed(shop):
    # Other processes run the tasks, since the death of a job's worker may repeat any job.
    shop.start_workers(1, WITHOUT_OUTBOX="yes")
    shop.start_workers(3, "--only", "idle")
    rng, spared = random.Random(1), set(shop.lines("started")[:1])
    with ordering(shop):
        for _ in range(KILLS):
            await_progress(shop)
            if rng.random() < 0.4:
                shop.web.kill()
                shop.web.wait()
                shop.start_web()
            wait_until(shop.is_locked, "a sender has the lock")
            senders = sorted(set(shop.lines("started")) - spared)
            for pid in rng.sample(senders, rng.randint(1, len(senders))):
                os.kill(int(pid), signal.SIGKILL)
                spared.add(pid)
            shop.expire_lock()  # This saves ten seconds, and also lets senders overlap.
            wait_until(lambda: set(shop.lines("started")) - spared, "a sender is running")
    assert_each_order_is_shipped_once(shop)


@on_postgres
def test_workers_take_over_from_a_frozen_sender_under_load(shop):
    shop.start_workers(1, "--only", "idle")
    sender = int(shop.lines("started")[0])
    with frozen(shop.nodes):
        shop.order(*(call(number, group="g") for number in range(50)))
        wait_until(shop.is_locked, "the sender has the lock")
        os.kill(sender, signal.SIGSTOP)
    with ordering(shop):
        shop.start_workers(2)
        await_progress(shop)
        os.kill(sender, signal.SIGCONT)
        await_progress(shop)
    assert_each_order_is_shipped_once(shop)
    assert [name for name in shop.shipped() if name.isdigit()] == names(50)


@on_postgres
def test_transactions_commit_and_workers_stop_while_all_nodes_are_frozen(shop):
    supervisor = shop.start_workers(2, "--grace", "1")
    with frozen(shop.nodes):
        for number in range(50):
            shop.order(call(number, group="g"))
        await_error(shop)
        supervisor.terminate()
        assert supervisor.wait(PATIENCE) == 0 and len(shop.rows()) == 50
    shop.expire_lock()
    shop.start_workers(2)
    assert shop.shipped() == names(50)


@on_postgres
def test_a_job_runs_after_its_replication_has_timed_out(shop):
    shop.start_workers(1, "--only", "idle", NODES=shop.nodes[0].address)
    shop.order(call("first"))
    wait_until(lambda: not shop.rows(), "the sender has connected")
    with frozen(shop.nodes[2:]):
        shop.order(call("late", replicate=3))
        await_error(shop)
    shop.start_workers(1)
    wait_until(lambda: shop.sql("UPDATE disque_outbox SET due = NULL WHERE id > 0") or not shop.rows(), "it is sent")
    assert sorted(shop.shipped()) == ["first", "late"]


@on_postgres
def test_a_row_with_a_lower_id_may_commit_later(shop):
    shop.start_workers(1)
    job = '{"version":1,"token":"t","body":"{\\"name\\":\\"slow\\"}","options":{}}'
    with shop.engine.begin() as slow:
        insert = "INSERT INTO disque_outbox (queue, job, created) VALUES ('ship', :job, now())"
        slow.execute(sqlalchemy.text(insert), {"job": job})
        shop.order(call("fast"))
        assert shop.shipped() == ["fast"]
    assert shop.shipped() == ["fast", "slow"]


@on_postgres
def test_idle_workers_write_nothing(shop):
    shop.start_workers(2)
    polls = set()
    activity = "SELECT query_start FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()"
    wait_until(lambda: polls.update(shop.sql(activity)) or len(polls) > 20, "the workers have polled")
    assert shop.sql("SELECT pg_relation_size('disque_outbox')") == [(0,)]


@on_postgres
def test_jobs_run_while_the_table_is_missing_and_sending_survives_a_restart(shop, database_server):
    shop.order(call("stored"))
    shop.sql("ALTER TABLE disque_outbox RENAME TO hidden")
    shop.start_workers(1)
    wait_until(lambda: "disque_outbox: the table cannot" in "".join(shop.lines("worker.log")), "it is logged")
    shop.disque.call("ship", '{"name":"direct"}')
    shop.sql("ALTER TABLE hidden RENAME TO disque_outbox")
    assert shop.shipped() == ["direct", "stored"]
    database_server.control("restart")
    shop.insert("ship", '{"version":1,"token":"t","body":"{\\"name\\":\\"later\\"}","options":{}}')
    assert shop.shipped() == ["direct", "stored", "later"] and len(shop.lines("started")) == 1


@on_postgres
def test_rows_wait_until_the_worker_may_produce(shop):
    for node in shop.nodes:
        node.ask("ACL", "SETUSER", "worker", "on", ">secret", "~*", "+@connection", "+@consume", "+@inspect")
    shop.start_workers(1, NODES=f"disque://worker:secret@{shop.nodes[0].address}")
    shop.order(*(call(number, group="g") for number in range(5)))
    await_error(shop, "NOPERM")
    for node in shop.nodes:
        node.ask("ACL", "SETUSER", "worker", "+@produce")
    assert shop.shipped() == names(5)


@on_postgres
def test_the_connection_limit_postpones_no_row_although_its_code_is_err(shop, cleanup):
    for node in shop.nodes:
        cleanup.enter_context(contextlib.closing(Client(node.port))).call("CONFIG", "SET", "maxclients", 1)
    shop.order(call("a", group="g"), call("b", group="g"))
    shop.flush()
    first, second = shop.rows()
    assert first.error and (first.due, second.error) == (None, None)


@pytest.mark.parametrize(
    ("worker", "other"),
    [("threads", "node"), ("node", "asyncio"), ("go", "threads"), ("go", "node"), ("node", "go")]
    + [("java", "threads"), ("node", "java")],
)
def test_each_language_sends_the_rows_of_the_other_and_shares_its_lock(shop, other, cleanup):
    shop.order(*(call(number, group="g") for number in range(20)))
    Shop(other, shop.url, shop.nodes, shop.folder, cleanup).start_workers(1)
    assert shop.shipped() == names(20)
    shop.start_workers(1)
    shop.order(*(call(number, group="g", key=str(number)) for number in range(20, 400)))
    assert shop.shipped() == names(400)
