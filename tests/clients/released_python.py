"""Runs disque_client.py on the unchanged tests of a release, and skips those that use the package's private names."""

import importlib
import inspect
import re
import runpy
import sys
import unittest
from importlib.machinery import ModuleSpec
from pathlib import Path

import disque

PRIVATE_NAME = re.compile(r"\bdisque(\.| import )(_[a-z]|\{)")


class FlatModules:
    """Finds the private modules under their names of up to 0.7.0, which imports and fixtures use."""

    def __init__(self):
        self.paths = {}
        for path in Path(disque.__file__).parent.glob("_[a-z]*/_[a-z]*.py"):
            former = f"_celery{path.stem}" if path.parent.name == "_celery" else path.stem
            self.paths[f"disque.{former}"] = f"disque.{path.parent.name}.{path.stem}"

    def attribute(self, name):
        if f"disque.{name}" not in self.paths:
            raise AttributeError(name)
        return importlib.import_module(f"disque.{name}")

    def find_spec(self, name, *_):
        return ModuleSpec(name, self) if name in self.paths else None

    def create_module(self, _spec):
        return None

    def exec_module(self, module):
        sys.modules[module.__name__] = importlib.import_module(self.paths[module.__name__])


def uses_private_names(test):
    """Whether a test names a private module, itself or through a constant or an import of its module."""
    test = inspect.unwrap(test)
    source, module = inspect.getsource(test), inspect.getsource(inspect.getmodule(test))
    words = set(re.findall(r"\w+", source))
    imported = re.findall(r"^from (?:disque\._\S+|disque(?= import _)) import (.*)$", module, re.M)
    constants = [value for name, value in test.__globals__.items() if name in words and isinstance(value, str)]
    return any(map(PRIVATE_NAME.search, [source, *constants])) or words & set(re.findall(r"\w+", " ".join(imported)))


class Loader(unittest.TestLoader):
    def getTestCaseNames(self, owner):
        names = super().getTestCaseNames(owner)
        for name in names:
            if uses_private_names(test := getattr(owner, name)):
                setattr(owner, name, unittest.skip("it uses private names")(test))
        return names


sys.meta_path.append(flat_modules := FlatModules())
disque.__getattr__ = flat_modules.attribute
unittest.defaultTestLoader = Loader()
runpy.run_path(str(Path(__file__).with_name("disque_client.py")), run_name="__main__")
