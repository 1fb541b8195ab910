"""The text that is stored for a failed attempt."""

import asyncio
import re

import disque
import sqlalchemy
from disque import asyncio as aio
from servers import PATIENCE, eventually
from sqlalchemy import orm
from workers import WorkerTest


class Base(orm.DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id = sqlalchemy.Column(sqlalchemy.Integer, primary_key=True)
    customer = sqlalchemy.Column(sqlalchemy.String, nullable=False)


def save_order():
    Base.metadata.create_all(engine := sqlalchemy.create_engine("sqlite://"))
    with orm.Session(engine) as session:
        session.add(Order())
        session.commit()


def ping(depth):
    return pong(depth - 1) if depth else 1 / 0


def pong(depth):
    return ping(depth)


class Failures(WorkerTest):
    def errors_of(self, *functions, **options):
        options = {"max_attempts": 1, **options}
        handles = [self.worker.task(queue=f"q{n}", **options)(each).enqueue() for n, each in enumerate(functions)]
        self.start()
        for handle in handles:
            self.assertRaises(disque.JobFailed, handle.result, PATIENCE)
        self.attempts = [handle.status().attempt for handle in handles]
        return [handle.status().error for handle in handles]


class LongTraces(Failures):
    def assert_has_whole_lines(self, error):
        self.assertLessEqual(len(error.encode()), 4096)
        self.assertRegex(error.splitlines()[1], r"Traceback \(most recent call last\):$")
        self.assertRegex(error, r"\n[ |]*  \.\.\.\n")

    def test_the_frames_of_libraries_make_room_for_those_of_the_application(self):
        def checkout():
            save_order()

        [error] = self.errors_of(checkout)
        self.assert_has_whole_lines(error)
        self.assertRegex(error, r"(?s)in checkout\n    save_order\(\)\n.*in save_order\n    session.commit\(\)\n")
        self.assertRegex(error, r"session.py\", line \d+, in commit\n")
        self.assertEqual(
            re.findall(r"^([\w.]+Error): ", error, re.M)[1:],
            ["sqlite3.IntegrityError", "sqlalchemy.exc.IntegrityError"],
        )

    def test_generated_code_counts_as_a_library(self):
        generated = {}
        exec("def a(n, f): return b(n - 1, f) if n else f()\ndef b(n, f): return a(n, f)", generated)

        def middle():
            generated["a"](100, lambda: 1 / 0)

        [error] = self.errors_of(lambda: generated["a"](100, middle))
        self.assertIn("in middle\n", error)

    def test_a_long_trace_of_the_application_keeps_both_ends_and_a_short_one_everything(self):
        def deep():
            ping(200)

        def wide():
            try:
                raise ValueError("€" * 5000 + "\ud800")
            except ValueError as error:
                raise KeyError("é" * 5000) from error

        long, short, wide = self.errors_of(deep, lambda: ping(1), wide)
        self.assert_has_whole_lines(long)
        self.assertRegex(long, r"(?s)in deep\n.*\nZeroDivisionError: division by zero$")
        self.assertNotIn("  ...", short)
        self.assertRegex(wide, r"(?s)\nValueError: €.*in wide\n.*\nKeyError: 'é+$")

    def test_each_member_of_a_group_keeps_the_frames_of_the_application(self):
        def both():
            errors = []
            for function in (save_order, lambda: ping(1)):
                try:
                    function()
                except Exception as error:
                    errors.append(error)
            raise ExceptionGroup("both", errors)

        [error] = self.errors_of(both)
        self.assert_has_whole_lines(error)
        self.assertRegex(error, r"(?s)in save_order\n.*in pong\n")


class AsyncioLongTraces(LongTraces):
    package = aio


def raising(error, cause=None):
    def run():
        raise error from cause

    return run


def in_task_group(*errors):
    async def fail(error):
        raise error

    async def run():
        async with asyncio.TaskGroup() as group:
            for error in errors:
                group.create_task(fail(error))

    return run


class FirstLines(Failures):
    def lines_of(self, *functions):
        return [error.splitlines()[0] for error in self.errors_of(*functions)]

    def test_it_names_the_root_cause_unless_the_message_does(self):
        middle = RuntimeError("in between")
        middle.__cause__ = OSError("refused")
        query = RuntimeError("the query has failed: select a where name 'Mary Ann Smith'")
        broken = type("Broken", (Exception,), {"__str__": None})()
        cases = {
            raising(RuntimeError("no"), broken): "RuntimeError: no (caused by Broken: <exception str() failed>)",
            raising(RuntimeError("no sync"), middle): "RuntimeError: no sync (caused by OSError: refused)",
            raising(RuntimeError("no sync"), TimeoutError()): "RuntimeError: no sync (caused by TimeoutError: )",
            raising(RuntimeError("no sync: refused"), middle): "RuntimeError: no sync: refused",
            raising(TimeoutError(), asyncio.CancelledError()): "TimeoutError: ",
            raising(disque.GiveUp("no address"), KeyError("to")): "GiveUp: no address",
            raising(query, middle): f"RuntimeError: {query} (caused by OSError: refused)",
        }
        self.assertEqual(self.lines_of(*cases), list(cases.values()))

    def test_it_repeats_a_cause_that_the_server_would_not_tell_apart(self):
        statement, refused = "column, " * 100, OSError("refused")
        field, silent, long = self.lines_of(
            raising(ValueError("no 'to'"), KeyError("to")),
            raising(disque.GiveUp(), refused),
            raising(RuntimeError(f"{statement}: refused"), refused),
        )
        self.assertEqual(field, "ValueError: no 'to' (caused by KeyError: 'to')")
        self.assertEqual(silent, "GiveUp: (caused by OSError: refused)")
        self.assertRegex(long, r"^RuntimeError: column, .{400,} \(caused by OSError: refused\)$")

    def test_a_retry_keeps_the_reason_that_the_task_has_given(self):
        lines = self.lines_of(raising(disque.TryAgain("busy")), raising(disque.TryAgain("busy"), OSError("refused")))
        self.assertEqual(lines, ["busy", "busy (caused by OSError: refused)"])

    def test_a_snooze_keeps_only_its_reason_whatever_its_cause(self):
        task = self.worker.task(queue="q")(raising(disque.Snooze("later", delay=600), OSError("refused")))
        self.start()
        handle = task.enqueue()
        eventually(lambda: self.disque.show(handle.id).get("last-error"), "the job is snoozed")
        self.assertEqual(self.disque.show(handle.id)["last-error"], "later")

    def test_the_server_tells_groups_apart_by_their_members_but_not_by_their_number(self):
        groups = [in_task_group(OSError("down")), in_task_group(*[OSError("down")] * 2), in_task_group(KeyError("to"))]
        self.worker.task(queue="q", max_attempts=1)(lambda n: groups[n]()).enqueue_many([(n,) for n in range(3)])
        [line] = self.lines_of(in_task_group(OSError("down"), ExceptionGroup("inner", [KeyError("to")])))
        start = "ExceptionGroup: unhandled errors in a TaskGroup"
        self.assertEqual(line, f"{start} [KeyError: 'to'; OSError: down]")
        eventually(lambda: len(self.disque.dead_letters("q")) == 3, "all have failed")
        self.assertEqual(
            self.disque.command("CANCEL", "IN", "q", "STATE", "dead", "ERROR", f"{start} [OSError: down]"), 2
        )


class RetriesOfGroups(Failures):
    package = aio

    def attempts_of(self, *groups, **options):
        self.errors_of(*(in_task_group(*group) for group in groups), max_attempts=2, backoff=0.01, **options)
        return self.attempts

    def test_retry_on_must_name_every_member(self):
        nested = ExceptionGroup("inner", [ConnectionError()])
        groups = [OSError()], [OSError(), nested, disque.TryAgain()], [OSError(), KeyError()], [KeyError()]
        self.assertEqual(self.attempts_of(*groups, retry_on=OSError), [2, 2, 1, 1])

    def test_one_member_is_enough_to_give_up(self):
        groups = [OSError(), KeyError()], [OSError(), disque.GiveUp()], [OSError()]
        self.assertEqual(self.attempts_of(*groups, give_up_on=KeyError), [1, 1, 2])

    def test_a_rule_may_name_the_group_itself(self):
        self.assertEqual(self.attempts_of([KeyError()], retry_on=ExceptionGroup), [2])

    def test_a_snooze_in_a_group_uses_up_no_attempt(self):
        @self.worker.task(max_attempts=1)
        async def waits():
            if disque.current_job().additional_deliveries < 2:
                await in_task_group(disque.Snooze(delay=0.01))()

        self.start()
        self.assertIsNone(waits.enqueue().result(PATIENCE))
