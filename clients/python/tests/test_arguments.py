"""How `enqueue` matches arguments to a task's parameters."""

import inspect
import itertools
import json
import unittest

import disque

FUNCTIONS = [
    lambda: None,
    lambda a, b: None,
    lambda a, b=0: None,
    lambda a, /, b: None,
    lambda a, *, b: None,
    lambda a, *b: None,
    lambda a, **b: None,
]


class Binding(unittest.TestCase):
    def test_arguments_are_bound_as_in_a_call(self):
        for function, count, names in itertools.product(FUNCTIONS, range(4), ["", "a", "b", "ab", "ba", "bc"]):
            task, args, kwargs = disque.Worker().task(function), range(count), {name: name for name in names}
            with self.subTest(signature=inspect.signature(function), args=args, kwargs=kwargs):
                try:
                    bound = inspect.signature(function).bind(*args, **kwargs).arguments
                except TypeError:
                    self.assertRaises(TypeError, task.successor, *args, **kwargs)
                else:
                    self.assertEqual(task.successor(*args, **kwargs).body, json.dumps(bound, separators=(",", ":")))
