"""The kinds of workers: how to start each one's programs, and what it has. README.md has their contract."""

import pathlib
from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from installations import GO_PROGRAMS, JAVA, NODE_PACKAGE, PYTHON, ROOT, RUST_PROGRAMS

PROGRAMS = pathlib.Path(__file__).resolve().parent / "programs"
EXAMPLE = ROOT / "examples/workers/python/task_worker.py"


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
        {*SUPERVISED, "python", "standalone", "results", "keys", "one-client", "partitions", *features},
        {"SCENARIO_WORKER": worker_class},
    )


ALL_BUT_GO = ("aborts", "deploy-window", "one-connection", "discard")
SUPERVISED = ("supervisor", "schedules", "interpreted", "final-hook", *ALL_BUT_GO)
OWN_CONNECTIONS = "concurrent commands each take a connection, and do not queue for an open one"
KINDS = {
    "threads": python("threads", "prepared"),
    "asyncio": python("asyncio", "prepared", "gil", "event-loop"),
    "django": Kind(
        [PYTHON, "-m", "django_app"],
        [PYTHON, "django_worker.py"],
        {*SUPERVISED, "python"},
        {"DJANGO_SETTINGS_MODULE": "django_app.settings"},
        {
            "partitions": "its tasks have no partitions",
            "one-client": "the backend records failures on a connection of its own, so a retry waits for room",
        },
    ),
    "node": Kind(
        ["node", "node_app.mjs", "produce"],
        ["node", NODE_PACKAGE / "src/processes/cli.js", "node_app.mjs"],
        {
            *SUPERVISED,
            "prepared",
            "standalone",
            "results",
            "keys",
            "one-client",
            "event-loop",
            "inspector",
            "partitions",
        },
        {"DISQUE_NODE_PACKAGE": str(NODE_PACKAGE)},
    ),
    "rust": Kind(
        [RUST_PROGRAMS / "scenarios", "produce"],
        [RUST_PROGRAMS / "scenarios"],
        {"schedules", "prepared", "results", "keys", "one-client", "rust", "in-place", *ALL_BUT_GO}
        | {"final-hook", "partitions"},
        {},
        {
            "supervisor": "futures are aborted in place; signals, subprocesses and health are the application's",
            "gil": "Rust has no global interpreter lock",
        },
    ),
    "go": Kind(
        [GO_PROGRAMS / "scenarios", "produce"],
        [GO_PROGRAMS / "scenarios"],
        {"results", "sentinel", "in-place", "final-hook", "schedules", "partitions"},
        {},
        {
            "supervisor": "signals, subprocesses and health are the application's",
            "aborts": "a goroutine cannot be killed, so a job that ignores its context keeps its slot",
            "deploy-window": "the program has one type of data; clients/go/deploy_test.go checks the window",
            "one-connection": OWN_CONNECTIONS,
            "one-client": OWN_CONNECTIONS,
            "prepared": "the package has no prepared jobs",
            "keys": "the package has no option rerun",
            "gil": "Go has no global interpreter lock",
        },
    ),
    "java": Kind(
        [*JAVA, "Scenarios", "produce"],
        [*JAVA, "Scenarios"],
        {"results", "in-place", "final-hook", "schedules", "partitions", "keys"}
        | {"deploy-window", "one-connection", "one-client"},
        {},
        {
            "supervisor": "signals, subprocesses and health are the application's",
            "aborts": "a thread cannot be killed, so a job that ignores its interrupt keeps its slot",
            "prepared": "the package has no prepared jobs",
            "gil": "Java has no global interpreter lock",
        },
    ),
}
#: The worker of the clients guide, on bare redis-py. It runs only the scenarios that ask for it.
PLAIN = Kind([PYTHON, "plain_app.py", "produce"], [PYTHON, "plain_app.py"], set(), {"PYTHONPATH": str(EXAMPLE.parent)})
