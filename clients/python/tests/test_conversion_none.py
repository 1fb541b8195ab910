"""A `None` for an annotation that excludes it is refused."""

import unittest
from collections.abc import Sequence
from typing import Annotated, Any, Literal, NewType
from uuid import UUID

from disque import Worker
from disque.testing import capture

OrderId = NewType("OrderId", int)


def task_for(annotation):
    def ship(order):
        pass

    ship.__annotations__ = {"order": annotation}
    return Worker().task(ship)


class ExcludedNone(unittest.TestCase):
    def test_an_excluded_none_is_refused(self):
        scalars = [
            int,
            str,
            float,
            bool,
            "int",
            int | str,
            OrderId,
            Annotated[int, "id"],
            Literal[1],
            list,
            dict[str, Any],
            UUID,
            list[UUID],
        ]
        nested = [(list[int], [1, None]), (Sequence[OrderId], [None]), (dict[str, list[str]], {"a": [None]})]
        for annotation, value in [*((each, None) for each in scalars), *nested]:
            with self.subTest(annotation), capture() as tasks:
                task = task_for(annotation)
                self.assertRaisesRegex(TypeError, "'order' has a None.*flush", task.enqueue, value)
                self.assertRaisesRegex(TypeError, "'order' has a None", task.using(delay=1).enqueue, order=value)
                self.assertEqual(tasks.enqueued, [])

    def test_so_is_one_among_variadic_arguments(self):
        def ship(*orders: int, **parcels: int):
            pass

        for args, kwargs in (((1, None), {}), ((), {"first": None})):
            with capture(), self.assertRaisesRegex(TypeError, "has a None"):
                Worker().task(ship).enqueue(*args, **kwargs)

    def test_an_allowed_none_is_no_mistake(self):
        def with_default(order: int = None):
            pass

        optional = [int | None, Any, object, None, Literal[1, None], "OnlyForTypeCheckers", OrderId | None, UUID | None]
        others = [(int, 0), (str, ""), (list[int], []), (list[int | None], [None]), (dict[str, Any], {"a": None})]
        with capture(), self.assertNoLogs("disque", "WARNING"):
            for annotation, value in [*((each, None) for each in optional), *others]:
                task_for(annotation).enqueue(value)
            Worker().task(with_default).enqueue(None)
            Worker().task(lambda order: None).enqueue(None)
