"""The kinds of workers: how to start each one's programs, and what it has. README.md has their contract."""

import pathlib
from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from installations import DJANGO, NODE_PACKAGE, PYTHON, RUST_PROGRAMS

PROGRAMS = pathlib.Path(__file__).resolve().parent / "programs"


class Kind(NamedTuple):
    """The commands run in PROGRAMS."""

    producer: list
    worker: list
    features: set
    environment: dict
    #: Why the kind lacks a feature, where the table should say so.
    reasons: Mapping = MappingProxyType({})


def python(worker_class, *features):
    worker = [PYTHON, "-m", "disque", "python_app:worker"]
    return Kind(
        [PYTHON, "python_app.py"],
        worker,
        {*SUPERVISED, "python", "standalone", "results", "keys", "one-client", *features},
        {"SCENARIO_WORKER": worker_class},
    )


SUPERVISED = ("supervisor", "schedules", "interpreted")
KINDS = {
    "threads": python("threads", "prepared"),
    "asyncio": python("asyncio", "prepared", "gil", "event-loop"),
    "django": Kind(
        [DJANGO, "-m", "django_app"],
        [DJANGO, "django_worker.py"],
        {*SUPERVISED, "python"},
        {"DJANGO_SETTINGS_MODULE": "django_app.settings"},
        {"one-client": "the backend records failures on a connection of its own, so a retry waits for room"},
    ),
    "node": Kind(
        ["node", "node_app.mjs", "produce"],
        ["node", NODE_PACKAGE / "src/processes/cli.js", "node_app.mjs"],
        {*SUPERVISED, "prepared", "standalone", "results", "keys", "one-client", "event-loop", "inspector"},
        {"DISQUE_NODE_PACKAGE": str(NODE_PACKAGE)},
    ),
    "rust": Kind(
        [RUST_PROGRAMS / "scenarios", "produce"],
        [RUST_PROGRAMS / "scenarios"],
        {"schedules", "prepared", "results", "keys", "one-client", "rust"},
        {},
        {
            "supervisor": "futures are aborted in place; signals, subprocesses and health are the application's",
            "gil": "Rust has no global interpreter lock",
        },
    ),
}
