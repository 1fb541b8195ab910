"""The text that is stored for a failed attempt."""

import re
import sys
import unittest

import disque
import sqlalchemy
from disque import asyncio as aio
from servers import PATIENCE
from sqlalchemy import orm
from workers import WorkerTest

needs_groups = unittest.skipIf(sys.version_info < (3, 11), "it needs exception groups")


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

    @needs_groups
    def test_each_member_of_a_group_keeps_the_frames_of_the_application(self):
        def both():
            errors = []
            for function in (save_order, lambda: ping(1)):
                try:
                    function()
                except Exception as error:
                    errors.append(error)
            raise ExceptionGroup("both", errors)  # noqa: F821

        [error] = self.errors_of(both)
        self.assert_has_whole_lines(error)
        self.assertRegex(error, r"(?s)in save_order\n.*in pong\n")


class AsyncioLongTraces(LongTraces):
    package = aio
