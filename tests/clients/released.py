"""Runs a release's own package tests, from git history, against today's packages and DISQUE_SERVER.

`changed` lists the modules that need a run. A test needs none if today's suites run the same code: the test, the rest
of its module apart from other tests, the support files, and the examples in the documents that it reads. `run` runs the
tests of one module that need it, with this interpreter or Node, and reports its cases as lines that begin with ok or
not ok, as in the other suites. The tests run as they were released, except those that use private names.
"""

import argparse
import ast
import filecmp
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from support.installations import COMMITS

SHUTDOWN_IS_NO_FAILURE = "it expects a shutdown to count as a failure, in `nacks`"
REFUSES_TOO_MUCH = "it expects a refusal where an annotation or schema drops or excludes a field, which 0.6.0 accepted"
KILLS_TOO_EARLY = "on a busy machine, it kills the server before the last delivery is in the AOF"
POLLS_CALLBACKS = "it waits until a worker has polled a callback, which the server now holds back"
SIMULATES_SOURCES = "it simulates a worker for the private class `Sources`, and does not report the running jobs to it"
COUNTS_WAITS = {
    "test_callbacks.InACluster.test_forgotten_members_need_no_long_wait": (
        "a wait takes two WAITJOB commands if the server's timeout ends just before the client's"
    )
}
COUNTS_FETCHES = {
    f"test_worker_options.{kind}.test_free_slots_share_a_fetch_also_beside_a_task_with_a_concurrency": (
        "the scheduling of threads decides the number of fetches"
    )
    for kind in ("Threads", "Asyncio")
}
COUNTS_LOOKUPS = "it counts the commands of the search that SHOW … GLOBAL replaces"
SEARCH_TESTS = dict.fromkeys(
    [
        "looks for all possible redrives of a forgotten job at once, and for each only once",
        "looks for no redrive of a dead letter that was acknowledged",
    ],
    COUNTS_LOOKUPS,
)
FROM_0_7_0 = ("0.7.0", "0.8.0", "0.9.0", "0.10.0", "0.11.0", "0.12.0")
#: By release and module, the tests that assert a result which has since been corrected, each with the reason. The key
#: is the name in the report: `module.Class.test` for Python, the title for Node. A listed test must fail.
EXCEPTIONS: dict[tuple[str, str], dict[str, str]] = {
    ("0.2.0", "test_worker.py"): {
        "test_worker.Threads.test_what_is_not_done_in_time_is_given_back": SHUTDOWN_IS_NO_FAILURE,
    },
    ("0.2.0", "worker.test.js"): {"what is not done in time is given back": SHUTDOWN_IS_NO_FAILURE},
    ("0.2.0", "methods.test.js"): {
        "every export and method is declared": "it imports the entry point by a path that now belongs to `require`",
    },
    ("0.6.0", "batches.test.js"): {
        "a callback runs once, when its members of any task have ended in any way": POLLS_CALLBACKS,
    },
    ("0.6.0", "task-types.test.js"): {
        "a Date needs a schema, and earlier uses of tasks compile": (
            "it expects the types to refuse a call that is correct if the task has a schema or is Python's"
        ),
    },
    ("0.7.0", "test_conversion.py"): {
        "test_conversion.Examples.test_a_value_that_would_change_is_refused": REFUSES_TOO_MUCH,
        "test_conversion.Property.test_generated_values_arrive_equal_or_are_refused": REFUSES_TOO_MUCH,
    },
    ("0.7.0", "conversion.test.js"): {
        "generated data arrives equal, or its enqueue throws or warns": REFUSES_TOO_MUCH,
        "a field that the schema would drop is refused": REFUSES_TOO_MUCH,
    },
    ("0.11.0", "test_partitions.py"): {
        "test_partitions.Turns.test_a_source_with_a_rate_gets_it_beside_a_busy_one": SIMULATES_SOURCES,
    },
    ("0.11.0", "partitions.test.js"): {
        "a source with a rate gets it beside a busy one": SIMULATES_SOURCES,
        "a producer remembers the policies of a limited number of queues": (
            "it counts the lookups, and a producer now reads the policy of the task's own queue once, to warn of it"
        ),
    },
    ("0.9.0", "redrives.test.js"): SEARCH_TESTS,
    **{
        (release, "redrives.test.js"): SEARCH_TESTS
        | {"waits only once for a silent node when it cancels a forgotten job": COUNTS_LOOKUPS}
        for release in ("0.10.0", "0.11.0")
    },
    **{
        (release, "test_secrets.py"): {
            f"test_secrets.{kind}.test_displayed_urls_hide_the_password": "it expects a URL's query to be ignored"
            for kind in ("BrokerTls", "BackendTls")
        }
        for release in ("0.2.0", "0.5.8", "0.6.0", *FROM_0_7_0)
    },
    **{
        (release, "reports.test.js"): {
            "a thrown object and an AggregateError keep their contents": "it expects properties to be stored"
        }
        for release in FROM_0_7_0
    },
    **{
        (release, "tls.test.js"): {
            "failover verifies an IP address against the name of the seed": "its nodes lack a cluster secret"
        }
        for release in ("0.2.0", "0.5.8", "0.6.0", *FROM_0_7_0)
    },
}
#: The same for tests whose failure depends on chance, and which may therefore pass.
CHANCE_EXCEPTIONS: dict[tuple[str, str], dict[str, str]] = {
    ("0.2.0", "test_pool.py"): {
        "test_pool.FrozenNode.test_a_lease_survives_a_node_that_forwards_its_renewal_to_a_frozen_holder": (
            "it looks for a wrong `STALE` until the jobs of the frozen node have failed over"
        ),
    },
    ("0.5.8", "compatibility.test.js"): {
        "a worker's late success leaves a grouped job open": (
            "on a busy machine, the worker's renewal takes the job back between the test's NACK and its GETJOB"
        ),
    },
    ("0.5.8", "test_celery_deployments.py"): {
        "test_celery_deployments.Restarts.test_prefetched_tasks_are_given_back": KILLS_TOO_EARLY,
        "test_celery_deployments.Restarts.test_tasks_that_a_thread_pool_still_has_are_not_given_back": KILLS_TOO_EARLY,
    },
    ("0.5.8", "test_pool.py"): {
        "test_pool.FrozenNode.test_a_lease_survives_a_node_that_forwards_its_renewal_to_a_frozen_holder": (
            "it renews unannounced leases, and on a busy machine the jobs of the frozen node fail over first"
        ),
    },
    ("0.6.0", "applications.test.js"): {
        "after SIGTERM, only a program that goes on serving without a listener is ended": (
            "on a busy machine, it kills its programs before they have started"
        ),
    },
    ("0.6.0", "processes.test.js"): {
        "a task without a time limit cannot block its process for good": (
            "on a busy machine, its shortened limit on silence also kills healthy processes"
        ),
    },
    **{(release, "test_callbacks.py"): COUNTS_WAITS for release in ("0.7.0", "0.8.0", "0.9.0")},
    **{(release, "test_worker_options.py"): COUNTS_FETCHES for release in ("0.7.0", "0.8.0", "0.9.0")},
}

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
PYTHON_TESTS, NODE_TESTS = Path("clients/python/tests"), Path("clients/node/test")
MANUAL, CERTIFICATES = Path("docs/guides/workers.md"), Path("tests/tls")
#: It checks how the package is built, and not what a program sees.
LAYOUT_MODULE = "test_layout.py"
#: The reason with which released_python.py skips a test.
USES_PRIVATE_NAMES = ": it uses private names"
#: .ci/lint-scripts installs it. Without it, modules that were only reformatted count as changed.
PRETTIER = ROOT / "target/lint/node_modules/.bin/prettier"
#: What tests take from documents: code blocks, and ACL rules in the text.
EXAMPLE = re.compile(r"^```.*?^```$|`~[^`]*`", re.M | re.S)
#: How the examples begin that a module takes, if it does not simply take the first.
READS = {"test_features.py": "```python\ndef test_", "test_celery_faults.py": "`~"}
#: A test at the top level of a Node module, with a plain title.
NODE_TEST = re.compile(r"^test\('([\w ,]+)', async \(t\) => \{\n(?:(?: .*)?\n)*\}\);$", re.M)
#: A case in the output of disque_client.py or in TAP. A failed TAP suite only repeats the failures of its cases.
CASE = re.compile(
    r"^ *(ok|not ok|skip) (?:disque-client:|\d+ -) (.*)$"
    r"(?!\n(?: +(?!\.\.\.)\S.*\n)*? +failureType: 'subtestsFailed')",
    re.M,
)


def is_module(path):
    return path.name.startswith("test_") or path.name.endswith(".test.js")


def examples(document, module):
    return [text for text in EXAMPLE.findall(document.read_text()) if text.startswith(READS.get(module.name, ""))]


def python_tests(source):
    """Split a Python module into the sources of its tests, by class and name, and all that is left without them."""
    tree, tests = ast.parse(source), {}
    for owner in (node for node in tree.body if isinstance(node, ast.ClassDef)):
        for test in [node for node in owner.body if getattr(node, "name", "").startswith("test")]:
            tests[owner.name, test.name] = ast.unparse(test)
            owner.body.remove(test)
    return tests, ast.dump(tree)


def node_tests(source):
    """The same for a Node module, of which only the tests outside `describe` are told apart."""
    return {("", match[1]): match[0] for match in NODE_TEST.finditer(source)}, NODE_TEST.sub("", source)


def tests_to_run(old, module):
    """Return the names of the module's tests that today's suites do not run unchanged. `None` stands for all."""
    if module.name == LAYOUT_MODULE:
        return []

    def is_same(path, read=Path.read_bytes):
        return (ROOT / path).is_file() and read(ROOT / path) == read(old / path)

    support = [path for folder in (module.parent, CERTIFICATES) for path in (old / folder).rglob("*") if path.is_file()]
    # Only the module that names a TypeScript program compiles it.
    support = [path for path in support if path.suffix != ".ts" or f"'{path.name}'" in (old / module).read_text()]
    if not (ROOT / module).is_file() or not all(is_same(p.relative_to(old)) for p in support if not is_module(p)):
        return None
    split = python_tests if module.suffix == ".py" else node_tests
    (tests, rest), (todays_tests, todays_rest) = (split((root / module).read_text()) for root in (old, ROOT))
    documents = [*(path.relative_to(old) for path in (old / module.parents[1]).glob("*.md")), MANUAL]
    changed = [path.name for path in documents if not is_same(path, lambda document: examples(document, module))]
    if rest != todays_rest or any(name in rest for name in changed):
        return None
    return [
        key[1] for key, test in tests.items() if todays_tests.get(key) != test or any(name in test for name in changed)
    ]


def unpack(release, old):
    """Lay out the release's tests and the documents that they read."""
    pages = [tests.parent / "*.md" for tests in (PYTHON_TESTS, NODE_TESTS)]
    paths = [PYTHON_TESTS, NODE_TESTS, *pages, MANUAL, CERTIFICATES, "*LICENSE"]
    command = ["git", "archive", COMMITS[release], *paths]
    archive = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout
    subprocess.run(["tar", "--extract", "--directory", old], input=archive, check=True)


def reformat(old, module=None):
    """Format the Node tests that differ from today's, so that layout is no change. Of the modules, one or all."""
    paths = [path.relative_to(old) for path in (old / NODE_TESTS).glob("*.js")]
    paths = [path for path in paths if not is_module(path) or module in (None, path)]
    paths = [path for path in paths if (ROOT / path).is_file() and not filecmp.cmp(ROOT / path, old / path, False)]
    if paths and PRETTIER.exists():
        options = ["--write", "--log-level", "warn", "--config", ROOT / ".ci/lint/prettier.json"]
        subprocess.run([PRETTIER, *options, *paths], cwd=old, check=True)


def add_node_package(old, node_package):
    """Put today's Node package beside the release's tests."""
    package = old / NODE_TESTS.parent
    shutil.copytree(node_package / "src", package / "src")
    shutil.copy(node_package / "package.json", package)
    (package / "node_modules").symlink_to(node_package / "node_modules")


def run(old, module, names):
    """Run the tests with these names, or all. Return the status and name of each case, and the whole output."""
    if module.suffix == ".py":
        command = [sys.executable, HERE / "released_python.py", module.stem, *(f"*.{name}" for name in names)]
    else:
        patterns = [f"--test-name-pattern=^{name}$" for name in names]
        command = ["node", "--test", "--test-reporter=tap", *patterns, old / module]
    paths = {"DISQUE_PYTHON_TESTS": PYTHON_TESTS, "DISQUE_MANUAL": MANUAL.parent, "DISQUE_CERTIFICATES": CERTIFICATES}
    environment = {**os.environ, **{name: str(old / path) for name, path in paths.items()}}
    result = subprocess.run(command, env=environment, capture_output=True, text=True, errors="replace", check=False)
    cases = [("skip" if "# SKIP" in name else status, name) for status, name in CASE.findall(result.stdout)]
    cases = [(status, name) for status, name in cases if not name.endswith("# SKIP test name does not match pattern")]
    cases += [("not ok", f"{name} did not run") for name in names if not any(name in ran for _, ran in cases)]
    if not cases or (result.returncode and all(status != "not ok" for status, _ in cases)):
        cases.append(("not ok", f"{module.name} ended with status {result.returncode} after {len(cases)} cases"))
    return cases, result.stdout + result.stderr


def report(release, module, cases, output):
    expected = EXCEPTIONS.get((release, module.name), {})
    reasons = expected | CHANCE_EXCEPTIONS.get((release, module.name), {})
    failed = {name for status, name in cases if status == "not ok"}
    if failed - reasons.keys():
        print(output, file=sys.stderr)
    for status, name in cases:
        if status == "not ok" and name in reasons:
            print(f"excluded {release}: {name}: {reasons[name]}")
        elif status == "skip" and name.endswith(USES_PRIVATE_NAMES):
            print(f"excluded {release}: {name}")
        else:
            print(f"{status} {release}: {name}")
    for name in expected.keys() - failed:
        print(f"not ok {release}: {name} is listed as an exception, but did not fail")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", choices=COMMITS, help="the version of the release")
    actions = parser.add_subparsers(dest="action", required=True)
    actions.add_parser("changed")
    runner = actions.add_parser("run")
    runner.add_argument("module", type=Path, help="its path in the repository")
    runner.add_argument("--node-package", type=Path, default=ROOT / NODE_TESTS.parent, help="with its node_modules")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="disque-released-") as directory:
        old = Path(directory)
        unpack(options.release, old)
        if options.action == "changed":
            reformat(old)
            for path in filter(is_module, sorted([*(old / PYTHON_TESTS).iterdir(), *(old / NODE_TESTS).iterdir()])):
                if tests_to_run(old, path.relative_to(old)) != []:
                    print(path.relative_to(old))
        else:
            if options.module.suffix == ".js":
                reformat(old, options.module)
            names = tests_to_run(old, options.module) or []
            # The formatted tests served only the comparison.
            unpack(options.release, old)
            add_node_package(old, options.node_package.resolve())
            report(options.release, options.module, *run(old, options.module, names))


if __name__ == "__main__":
    main()
