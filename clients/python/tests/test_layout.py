"""The layers of the package. A module imports only from its own layer and the earlier ones."""

import ast
import importlib.util
import pathlib
import unittest

import disque

PACKAGE = pathlib.Path(disque.__file__).parent
#: The folders and top-level modules of each layer, lowest first.
LAYERS = [
    "_earlier_releases _markers _value_types cancellation errors jobs records",
    "_connection _async_wire _nodes _wire",
    "_client _async_client _core _loops _results client",
    "_tasks _work handles tasks",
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
