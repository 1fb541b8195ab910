"""The layers of the package, and the module names that other processes depend on.

A module imports only from its own layer and the earlier ones. Do not move the private modules at the top level. Most
are named by pickles or entry points, or are imported late by a process that started before an upgrade.
"""

import ast
import importlib.util
import json
import pathlib
import pickle
import re
import unittest

import disque
import pydantic
from disque import asyncio as aio
from disque._models import Converter

PACKAGE = pathlib.Path(disque.__file__).parent
#: The folders and top-level modules of each layer, lowest first.
LAYERS = [
    "_markers cancellation errors jobs records",
    "_connection _async_wire _nodes _wire",
    "_client _async_client _core _defaults _loops _results client",
    "_tasks _models _work handles tasks",
    "_worker",
    "_supervision",
    "__init__ __main__ _command asyncio cli worker",
    "_celery _celery_errors _outbox _pytest_plugin _register celery django opentelemetry results sqlalchemy testing",
]
LAYER_OF = {name: number for number, names in enumerate(LAYERS) for name in names.split()}


def imports(path):
    """Yield the full name of everything that a module imports, also within functions."""
    package = ".".join(path.relative_to(PACKAGE.parent).parent.parts)
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            yield from (each.name for each in node.names)
        elif isinstance(node, ast.ImportFrom):
            module = importlib.util.resolve_name("." * node.level + (node.module or ""), package)
            yield from (f"{module}.{each.name}" for each in node.names)


class Layout(unittest.TestCase):
    def test_no_module_imports_from_a_higher_layer(self):
        upward = []
        for path in PACKAGE.rglob("*.py"):
            layer = LAYER_OF[path.relative_to(PACKAGE).with_suffix("").parts[0]]
            own = [name for name in imports(path) if name.startswith("disque.")]
            upward += [f"{path} imports {name}" for name in own if LAYER_OF[name.split(".")[1]] > layer]
        self.assertEqual(upward, [])

    def test_pickles_name_the_same_private_modules_as_in_releases(self):
        task = disque.Worker().task(lambda: None)
        values = [disque.Disque(), aio.Disque(), disque.Tls(), disque.Then("q", "x"), task.options]
        named = set(re.findall(r"disque\.(_[\w.]+)", pickle.dumps(values, 0).decode()))
        released = {"_async_client", "_async_wire", "_core", "_defaults", "_loops", "_nodes", "_results", "_wire"}
        self.assertEqual(named, released)

    def test_a_process_of_0_7_0_can_use_the_converter_that_it_imports_late(self):
        class Patch(pydantic.BaseModel):
            name: str
            size: int = 1

        converter = Converter(Patch)
        data = json.loads(json.dumps(converter.dump(Patch(name="a"))))
        self.assertEqual(data, {"name": "a", "size": 1, "$disque.unset": ["size"]})
        self.assertEqual(converter.load(data).model_fields_set, {"name"})
        self.assertEqual(converter.load_known({**data, "new": 1}).name, "a")
        self.assertRaisesRegex(ValueError, "unexpected field 'new'", converter.load, {**data, "new": 1})
