"""Sends a table of ordinary values as arguments and as results, between languages and between releases.

Each language has a program with its rows, and rows with the same name also run between languages. A row has two cases,
each with its own task. `PROGRAM work URL DEPLOY-WINDOW` prints their names as JSON, and serves them. With `produce`, it
reads such names, runs the cases, and prints the grade of each: `exact`, `equal` if only the record of unset fields
differs, or else what went wrong.

Within one language, today's packages must be exact. No other pair may do worse than it does with a release in the place
of today's package. DISQUE_TESTS=short leaves out Rust, Go and the releases.
"""

import contextlib
import functools
import itertools
import json
import os
import pathlib
import subprocess
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import pytest
from conflicts import is_conflict
from installations import DJANGO, GO_PROGRAMS, INSTALLED, NODE_PACKAGE, RELEASES, RUST_PROGRAMS
from processes import start_cluster

HERE = pathlib.Path(__file__).resolve().parent
TODAY = "today"
RANKS = {"equal": 1, "exact": 2}


class Package(NamedTuple):
    language: str
    version: str

    def __str__(self):
        return f"{self.language}_{self.version}"

    def can_send_to(self, other):
        return (self.language == "django") == (other.language == "django")

    def start(self, role, url):
        paths, node, rust = [INSTALLED / "sets/sqlmodel"], NODE_PACKAGE, RUST_PROGRAMS
        if self.version != TODAY:
            tree = RELEASES[self.version]
            paths.append(tree / "clients/python/src")
            node, rust = tree / "clients/node", tree / "tests/clients/rust-tasks/target/debug"
        programs = {"node": ["node", HERE / "node_app.mjs"], "rust": [rust / "values"], "go": [GO_PROGRAMS / "values"]}
        program = programs.get(self.language, [DJANGO, HERE / "python_app.py", self.language])
        environment = os.environ | {"PYTHONPATH": os.pathsep.join(map(str, paths)), "DISQUE_NODE_PACKAGE": str(node)}
        # Without a deploy window, a job that would wait fails at once. Today's Python and Node.js would run it instead.
        window = "3600" if self.version == TODAY and self.language != "rust" else "0"
        streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        return subprocess.Popen([*program, role, url, window], env=environment, **streams)


PACKAGES = [Package(*each) for each in itertools.product(["python", "django", "node"], [TODAY, *RELEASES])]
PACKAGES += [Package("rust", TODAY), Package("rust", "0.7.0"), Package("go", TODAY)]
if os.environ.get("DISQUE_TESTS") == "short":
    PACKAGES = [each for each in PACKAGES if each.version == TODAY and each.language not in ("rust", "go")]
PAIRS = [(producer, worker) for worker in PACKAGES for producer in PACKAGES if producer.can_send_to(worker)]


def grades_of_worker(worker):
    with contextlib.ExitStack() as stack:
        [node] = start_cluster(stack, 1)
        stack.callback((process := stack.enter_context(worker.start("work", node.url))).kill)
        names = process.stdout.readline()
        return {
            (producer, worker): json.loads(producer.start("produce", node.url).communicate(names)[0])
            for producer in filter(worker.can_send_to, PACKAGES)
        }


@functools.cache
def grades_of_language(language):
    """The grades of the cases that the workers of a language run, by producer and worker."""
    workers = [each for each in PACKAGES if each.language == language]
    with ThreadPoolExecutor(3) as threads:
        return {pair: cases for table in threads.map(grades_of_worker, workers) for pair, cases in table.items()}


def required_rank(grades, pair, case):
    producer, worker = pair
    if producer.version == worker.version == TODAY:
        return RANKS["exact" if producer == worker else "equal"]
    # The producers of 0.7.0 refuse this argument themselves, so no worker gets it.
    if producer.version == "0.7.0" and worker.language == "go" and case == "argument: wider row":
        return 0
    choices = [[Package(each.language, old) for old in RELEASES] if each.version == TODAY else [each] for each in pair]
    earlier = [RANKS.get(grades[other][case], 0) for other in itertools.product(*choices) if other in grades]
    # Go is in no release, so it has nothing to be compared with.
    return max(earlier, default=RANKS["equal"])


@pytest.mark.parametrize(("producer", "worker"), [(a, b) for a, b in PAIRS if TODAY in (a.version, b.version)], ids=str)
def test_values_arrive(producer, worker):
    grades = grades_of_language(worker.language)
    pair, cases = (producer, worker), grades[producer, worker]
    worse = [case for case, grade in cases.items() if RANKS.get(grade, 0) < required_rank(grades, pair, case)]
    failed = [f"{case}: {cases[case]!r}" for case in worse if not is_conflict(*pair, case, cases[case])]
    print(f"{len(cases)} cases, {len(worse) - len(failed)} of them conflicts between the releases")
    assert cases and not failed, "\n".join(failed)
