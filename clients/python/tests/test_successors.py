"""A job that returns successors within another value fails with the remedy, since none of them would run."""

import collections
import dataclasses
import itertools
import types
import unittest
from typing import Any

import disque
from disque import asyncio as aio
from disque.testing import capture
from servers import eventually
from workers import WorkerTest

REMEDY = "a job has one successor"


@dataclasses.dataclass(slots=True)
class Plan:
    steps: Any


#: Each makes a value out of a function that returns a successor.
FORMS = {
    "list": lambda then: [then(), then()],
    "tuple": lambda then: ("done", then()),
    "set": lambda then: frozenset([then()]),
    "deque": lambda then: collections.deque([then()]),
    "dict": lambda then: {"next": then()},
    "view": lambda then: {"next": then()}.values(),
    "nested": lambda then: {"a": [[({"b": [then()]},)]]},
    "dataclass": lambda then: Plan([then()]),
    "object": lambda then: types.SimpleNamespace(next=then()),
    "generator": lambda then: (then() for _ in "ab"),
    "inner-generator": lambda then: {"next": (then() for _ in "ab")},
    "map": lambda then: map(lambda _: then(), "a"),
    "chain": lambda then: itertools.chain([then()]),
    "result": lambda then: disque.Then("next", "{}", result=[then()]),
}


class Forms(WorkerTest):
    def assert_all_fail(self, enqueue):
        following = disque.RemoteTask(self.disque, "next")
        handles = {name: enqueue(name, lambda form=form: form(following.successor)) for name, form in FORMS.items()}
        self.start()
        eventually(lambda: all(each.status().is_finished for each in handles.values()), "all have ended")
        self.assertEqual([name for name, each in handles.items() if REMEDY not in (each.status().error or "")], [])
        self.assertEqual(self.disque.length("next"), 0)

    def test_of_a_task(self):
        self.assert_all_fail(lambda name, make: self.worker.task(queue=name, max_attempts=1)(lambda: make()).enqueue())

    def test_of_a_task_with_an_annotation(self):
        def enqueue(name, make):
            def task() -> list[Any] | dict[str, list[Any]]:
                return make()

            return self.worker.task(queue=name, max_attempts=1)(task).enqueue()

        self.assert_all_fail(enqueue)

    def test_of_a_handler(self):
        def enqueue(name, make):
            self.worker.on(name)(lambda job: make())
            return disque.RemoteTask(self.disque, name, max_attempts=1).enqueue()

        self.assert_all_fail(enqueue)

    def enqueue_chunked(self, name, function):
        def task(items: list[Plan]):
            return function()

        return self.worker.task(queue=name, max_attempts=1, chunk=3, chunk_wait=0)(task).enqueue(Plan(1))

    def test_of_one_job_in_a_chunk(self):
        self.assert_all_fail(lambda name, make: self.enqueue_chunked(name, lambda: [make()]))

    def test_of_a_whole_chunk(self):
        self.assert_all_fail(lambda name, make: self.enqueue_chunked(name, lambda: {"all": make()}))


class AsyncioForms(Forms):
    package = aio


class OtherValues(unittest.TestCase):
    def test_they_succeed_however_large_or_odd(self):
        class Broken(dict):
            def values(self):
                raise OSError

        (loop := []).append(loop)
        values = [loop, itertools.count(), Broken(), unittest, [[n] for n in range(200_000)]]
        task = disque.Worker("disque://nowhere.invalid").task(queue="q")(lambda index: values[index])
        with capture(eager=True), self.assertLogs("disque.worker"):
            self.assertEqual({task.enqueue(index).status().state for index in range(len(values))}, {"succeeded"})
