"""Django: each way to end a transaction, against each moment at which the cluster or the process can fail."""

import asyncio
import atexit
import contextlib
import itertools
import logging
import os
import signal
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import Any
from unittest import mock

import disque
import django
from asgiref.sync import async_to_sync
from disque.testing import capture
from django.conf import settings
from django.db import Error, IntegrityError, connection, connections, transaction
from django.tasks import task, task_backends
from django.tasks.signals import task_enqueued
from django.test import TestCase, override_settings
from relay import Relay
from servers import PATIENCE, await_members, eventually
from support import FORK
from workers import WorkerTest

FOLDER = tempfile.TemporaryDirectory()
atexit.register(FOLDER.cleanup)
FILES = {
    name: {"ENGINE": "django.db.backends.sqlite3", "NAME": f"{FOLDER.name}/{name}"} for name in ("default", "other")
}
settings.configure(INSTALLED_APPS=["disque.django"], DATABASES=FILES)
django.setup()

RESOLVE = "disque.django._resolving._resolve_until_outage"

type Block = Callable[[], AbstractContextManager[object]]
#: The ways to end a transaction, and whether they save what the block has written.
ENDINGS: dict[Block, bool] = {}


@task
def ship(order: int) -> int:
    return order


def sql(statement: str) -> list[Any]:
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else []


sql("CREATE TABLE orders (id INTEGER PRIMARY KEY)")
sql("CREATE TABLE items (parent INTEGER REFERENCES orders DEFERRABLE INITIALLY DEFERRED)")


class Bug(Exception):
    """An error of the application."""


def fail() -> None:
    raise Bug


def ending(*, saves: bool) -> Callable[[Callable[[], Iterator[None]]], Block]:
    def register(function: Callable[[], Iterator[None]]) -> Block:
        ENDINGS[block := contextmanager(function)] = saves
        return block

    return register


@ending(saves=True)
def commit() -> Iterator[None]:
    with transaction.atomic():
        yield


@ending(saves=False)
def exception() -> Iterator[None]:
    with suppress(Bug), commit():
        yield
        fail()


@ending(saves=False)
def set_rollback() -> Iterator[None]:
    with commit():
        yield
        transaction.set_rollback(True)


@ending(saves=False)
def inner_block_rolls_back() -> Iterator[None]:
    with commit(), exception():
        yield


@ending(saves=False)
def outer_block_rolls_back() -> Iterator[None]:
    with exception(), commit():
        yield


@ending(saves=False)
def block_without_savepoint_fails() -> Iterator[None]:
    with commit(), suppress(Bug), transaction.atomic(savepoint=False):
        yield
        fail()


@ending(saves=True)
def later_block_rolls_back() -> Iterator[None]:
    with commit():
        with commit():
            yield
        with exception():
            pass


@ending(saves=False)
def savepoint_rollback() -> Iterator[None]:
    with commit():
        savepoint = connection.savepoint()
        yield
        transaction.savepoint_rollback(savepoint)


@ending(saves=True)
def earlier_hook_raises() -> Iterator[None]:
    with suppress(Bug), commit():
        transaction.on_commit(fail)
        yield


@ending(saves=False)
def database_refuses_the_commit() -> Iterator[None]:
    with suppress(IntegrityError), commit():
        yield
        sql("INSERT INTO items VALUES (-1)")


@ending(saves=False)
def connection_is_closed() -> Iterator[None]:
    with commit():
        yield
        connection.close()


@contextmanager
def without_autocommit() -> Iterator[None]:
    transaction.set_autocommit(False)
    try:
        sql("BEGIN")  # Otherwise SQLite commits at the end of the block's savepoint.
        yield
    finally:
        if connection.connection.in_transaction:
            transaction.rollback()
        transaction.set_autocommit(True)


@ending(saves=True)
def commit_by_hand() -> Iterator[None]:
    with without_autocommit():
        with commit():
            yield
        transaction.commit()


@ending(saves=False)
def rollback_by_hand() -> Iterator[None]:
    with without_autocommit(), commit():
        yield


@ending(saves=True)
def two_databases_commit() -> Iterator[None]:
    with commit(), transaction.atomic("other"):
        yield


@ending(saves=False)
def only_the_other_database_commits() -> Iterator[None]:
    with exception(), transaction.atomic("other"):
        yield


class TransactionTest(WorkerTest):
    server_options = ("--appendonly", "yes", "--appendfsync", "always")

    def setUp(self) -> None:
        super().setUp()
        self.orders = itertools.count()
        sql("DELETE FROM orders")
        self.enter(mock.patch("disque.django._resolving.RETRY_PAUSE", 0.01))
        self.log = self.enter(mock.patch("disque.django._resolving.log", spec=logging.Logger))
        self.configure()

    def configure(self, **options: object) -> None:
        options = {"url": self.node.address, "enqueue_timeout": PATIENCE, **options}
        self.enter(override_settings(TASKS={"default": {"BACKEND": "disque.django.DisqueBackend", "OPTIONS": options}}))
        self.backend = task_backends["default"]
        self.backend.disque._core.pool.rounds = 1

    def order(self) -> str:
        sql(f"INSERT INTO orders VALUES ({(number := next(self.orders))})")
        return str(ship.enqueue(number).id)

    def state(self) -> tuple[int, int, int]:
        """How many orders are saved, and how many jobs are queued and prepared."""
        _, prepared = self.disque.command("JSCAN", "BUSYLOOP", "QUEUE", "default", "STATE", "active")
        return len(sql("SELECT id FROM orders")), self.disque.length("default"), len(prepared)

    def restart(self) -> None:
        self.node.start()
        await_members([self.node])
        self.disque = self.client(self.node)


class Table(TransactionTest):
    def each_ending(self, check: Callable[[Block, int], None]) -> None:
        for block, saves in ENDINGS.items():
            with self.subTest(block.__name__):
                sql("DELETE FROM orders")
                self.disque.cancel(*map(bytes.decode, self.disque.command("JSCAN", "BUSYLOOP")[1]))
                check(block, int(saves))

    def run_until_death(self, program: Callable[[], None]) -> None:
        connections.close_all()
        (child := FORK.Process(target=program)).start()
        child.join()
        self.assertEqual(child.exitcode, 9)

    def test_nothing_fails(self) -> None:
        def check(block: Block, saved: int) -> None:
            announced = []
            task_enqueued.connect(receiver := lambda task_result, **_: announced.append(task_result.id))
            with block():
                id = self.order()
                self.assertEqual(self.disque.length("default"), 0)
            task_enqueued.disconnect(receiver)
            with commit():  # A later transaction does not take the job along.
                pass
            self.assertEqual((self.state(), announced, self.log.method_calls), ((saved, saved, 0), [id] * saved, []))

        self.each_ending(check)

    def test_the_cluster_is_down_before_the_enqueue(self) -> None:
        self.node.kill()
        for block in ENDINGS:
            with self.subTest(block.__name__):
                with self.assertRaises(disque.Unreachable), block():
                    self.order()
                self.assertEqual(sql("SELECT id FROM orders"), [])

    def test_the_queue_refuses_the_second_task(self) -> None:
        def check(block: Block, _: int) -> None:
            self.disque.command("PAUSE", "default", "none")
            with self.assertRaises(disque.QueuePaused), block():
                self.order()
                self.disque.command("PAUSE", "default", "in")
                self.order()
            self.assertEqual(self.state(), (0, 0, 0))

        self.each_ending(check)

    def test_the_queue_would_refuse_the_tasks_at_the_end(self) -> None:
        def check(block: Block, saved: int) -> None:
            with block():
                for _ in range(3):
                    self.order()
                self.disque.command("PAUSE", "default", "in")
            self.disque.command("PAUSE", "default", "none")
            eventually(lambda: self.state() == (3 * saved, 3 * saved, 0), "none is dropped")

        self.disque.set_policy("default", max_length=1)
        self.each_ending(check)

    def test_the_reply_to_the_enqueue_is_lost(self) -> None:
        def check(block: Block, saved: int) -> None:
            relay.losses = 1
            with block():
                self.order()
            self.assertEqual(self.state(), (saved, saved, 1))

        self.configure(url=(relay := self.enter(Relay(self.node.port))).address)
        self.each_ending(check)

    def test_the_cluster_is_down_at_the_end_and_returns(self) -> None:
        def check(block: Block, saved: int) -> None:
            self.log.reset_mock()
            with block():
                ids = [self.order(), self.order()]
                self.node.kill()
            self.restart()
            eventually(lambda: self.state() == (2 * saved, 2 * saved, 0), "the jobs are resolved")
            self.assertEqual([call.args[1] for call in self.log.method_calls], ids)

        self.each_ending(check)

    def test_the_process_dies_in_the_transaction(self) -> None:
        def check(block: Block, _: int) -> None:
            def program() -> None:
                with block():
                    self.order()
                    os._exit(9)

            self.run_until_death(program)
            self.assertEqual(self.state(), (0, 0, 1))

        self.each_ending(check)

    def test_the_process_dies_at_the_end(self) -> None:
        def check(block: Block, saved: int) -> None:
            def program() -> None:
                with mock.patch(RESOLVE, lambda jobs, _: os._exit(9) if jobs else None), block():
                    self.order()

            self.run_until_death(program)
            self.assertEqual(self.state(), (saved, 0, 1))

        self.each_ending(check)


class Cases(TransactionTest):
    def test_a_task_whose_commit_was_lost_becomes_a_dead_letter_and_can_be_redriven(self) -> None:
        self.configure(ttl=1)
        with mock.patch(RESOLVE, return_value=None), commit():
            id = self.order()
        eventually(lambda: self.disque.length("default.dead"), "there is a dead letter")
        self.assertEqual([letter.reason for letter in self.disque.dead_letters("default")], ["uncommitted"])
        self.assertEqual(ship.get_result(id).status, "FAILED")
        self.worker = self.backend.worker(threads=1)
        self.start()
        self.disque.redrive("default")
        eventually(lambda: ship.get_result(id).status == "SUCCESSFUL", "it has run")

    def test_a_commit_without_a_reply_leaves_the_task_to_an_operator(self) -> None:
        def commit_and_lose_the_reply() -> None:
            connection.connection.commit()
            raise Error

        self.enter(mock.patch.multiple(connection, _commit=commit_and_lose_the_reply, is_usable=lambda: False))
        with self.assertRaises(Error), commit():
            id = self.order()
        self.assertEqual((self.state(), self.log.error.call_args.args[1]), ((1, 0, 1), id))

    def test_a_task_that_has_ended_does_not_affect_the_others(self) -> None:
        with commit():
            purged = self.order()
            self.disque.command("QPURGE", "default")
            self.backend.cancel(self.order())
            self.order()
        self.assertEqual(self.state(), (3, 1, 0))
        self.assertEqual([call.args[1:] for call in self.log.method_calls], [(purged, "purged")])

    def test_a_task_is_queued_at_its_place_among_the_hooks(self) -> None:
        lengths = []

        def look() -> None:
            with commit():  # A hook's own transaction does not take the later jobs along.
                pass
            lengths.append(self.disque.length("default"))

        with self.assertRaises(Bug), commit():
            for hook in (look, look, look, fail):
                transaction.on_commit(hook)
                self.order()
        self.assertEqual((lengths, self.state()), ([0, 1, 2], (4, 4, 0)))

    def test_a_commit_that_is_only_forwarded_is_repeated(self) -> None:
        self.configure(url=(relay := self.enter(Relay(self.node.port))).address)
        with commit():
            id = self.order()
            # The node answers 0 and leaves the job prepared, as one without a replica does while the owner is silent.
            relay.replacements = {rb"\*3(\r\n)\$7\r\nENQUEUE\r\n(?s:.*)PREPARED": rb"*2\1$4\1QLEN\1$1\1x"}
        self.assertEqual((self.state(), [call.args[1] for call in self.log.method_calls]), ((1, 0, 1), [id]))
        relay.replacements = {}
        eventually(lambda: self.state() == (1, 1, 0), "the job is committed")

    def test_an_enqueue_leaves_a_frozen_node(self) -> None:
        nodes = self.cluster()
        self.configure(url="disque://" + ",".join(node.address for node in nodes), enqueue_timeout=10)
        home = ship.enqueue(0).id[2:10].encode()
        [frozen] = [node for node in nodes if self.client(node).command("HELLO")[1].startswith(home)]
        frozen.process.send_signal(signal.SIGSTOP)
        began = time.monotonic()
        with commit():
            self.order()
        self.assertLess(time.monotonic() - began, 8)
        self.assertEqual(self.log.method_calls, [])

    def test_a_savepoint_divides_the_tasks_of_a_transaction(self) -> None:
        with commit():
            kept = [self.order()]
            savepoint = connection.savepoint()
            for _ in range(2):
                self.order()
                transaction.savepoint_rollback(savepoint)
            kept.append(self.order())
        self.assertEqual([job.id for job in self.disque.fetch("default", count=9)], kept)

    def test_a_user_needs_only_the_permissions_of_a_producer(self) -> None:
        self.disque.command("ACL", "SETUSER", "web", "on", ">pw", "~*", "+@connection", "+@produce")
        self.configure(url=f"disque://web:pw@{self.node.address}")
        for block in (commit, exception):
            with block():
                self.order()
        self.assertEqual(self.state(), (1, 1, 0))

    def test_an_async_enqueue_follows_the_transaction_of_its_caller(self) -> None:
        async def view() -> None:
            await asyncio.gather(ship.aenqueue(1), ship.aenqueue(2))

        for block in (commit, exception):
            with block():
                async_to_sync(view)()
        self.assertEqual(self.state(), (0, 2, 0))

    def test_in_a_test_case_a_block_waits_for_its_callbacks(self) -> None:
        self.node.kill()
        with contextlib.ExitStack() as stack:
            stack.callback(TestCase._rollback_atomics, TestCase._enter_atomics())
            with capture(eager=True) as tasks:
                ship.enqueue(1)
                with TestCase.captureOnCommitCallbacks(execute=True), commit():
                    result = ship.enqueue(2)
                    with savepoint_rollback():
                        ship.enqueue(3)
                with commit():
                    ship.enqueue(4)
                self.assertEqual(tasks.calls(ship), [{"order": 1}, {"order": 2}])
                self.assertEqual(ship.get_result(result.id).return_value, 2)
        self.assertEqual(self.log.method_calls, [])
