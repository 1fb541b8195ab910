"""Writes the API reference of the Python package, with pdoc.

    python utils/manual/python_reference.py FOLDER

The package and everything that it imports must be importable.
"""

import sys
from pathlib import Path

import pdoc
from django.conf import settings

MODULES = [
    "disque",
    "disque.asyncio",
    "disque.testing",
    "disque.sqlalchemy",
    "disque.django",
    "disque.django.signals",
    "disque.opentelemetry",
]


def show_members_of_private_bases(cls: pdoc.doc.Class) -> None:
    """List what a class inherits from a private module, such as `Worker.task`, as its own. pdoc would omit it."""
    for (module, _), members in cls.inherited_members.items():
        if module.startswith("disque.") and "._" in module:
            cls.own_members.extend(members)


def main(folder: Path) -> None:
    settings.configure()
    # pdoc caches these objects, and renders the same ones.
    for name in MODULES:
        for cls in pdoc.doc.Module.from_name(name).classes:
            show_members_of_private_bases(cls)
    pdoc.render.configure(show_source=False)
    pdoc.pdoc(*MODULES, output_directory=folder)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
