"""Runs a release's own package tests, from git history, against today's packages and DISQUE_SERVER.

`changed` lists the modules that need a run. A test needs none if today's suites run the same code: the test, the rest
of its module apart from other tests, the support files, and the examples in the documents that it reads. `run` runs the
tests of one module that need it, with this interpreter or Node, and reports its cases as lines that begin with ok or
not ok, as in the other suites.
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
#: By release and module, the tests that assert a result which has since been corrected, each with the reason. The key
#: is the name in the report: `module.Class.test` for Python, the title for Node. A listed test must fail.
EXCEPTIONS: dict[tuple[str, str], dict[str, str]] = {
    ("0.2.0", "test_worker.py"): {
        "test_worker.Threads.test_what_is_not_done_in_time_is_given_back": SHUTDOWN_IS_NO_FAILURE,
    },
    ("0.2.0", "worker.test.js"): {"what is not done in time is given back": SHUTDOWN_IS_NO_FAILURE},
    ("0.7.0", "test_conversion.py"): {
        "test_conversion.Examples.test_a_value_that_would_change_is_refused": REFUSES_TOO_MUCH,
        "test_conversion.Property.test_generated_values_arrive_equal_or_are_refused": REFUSES_TOO_MUCH,
    },
    ("0.7.0", "conversion.test.js"): {
        "generated data arrives equal, or its enqueue throws or warns": REFUSES_TOO_MUCH,
        "a field that the schema would drop is refused": REFUSES_TOO_MUCH,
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
}

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
PYTHON_TESTS, NODE_TESTS = Path("clients/python/tests"), Path("clients/node/test")
MANUAL, CERTIFICATES = Path("docs/guides/workers.md"), Path("tests/tls")
#: The test of the layers must list every module, also those that were added after its release.
WITH_OUTBOX_MODULES = (PYTHON_TESTS / "test_layout.py", ' results testing"', ' results testing _outbox sqlalchemy"')
#: One wait can take two WAITJOB commands, because the server's timeout may end up to a millisecond before the client's.
COUNTING_WAITS = (
    PYTHON_TESTS / "test_callbacks.py",
    """self.start()
        eventually(lambda: callback.status().is_finished, "it has run")
        self.assertEqual((commands(self.disque, "waitjob"), callback.result()), (1, 1))""",
    """with mock.patch("disque._core.Core.wait", autospec=True, side_effect=disque._core.Core.wait) as wait:
            self.start()
            eventually(lambda: callback.status().is_finished, "it has run")
        timeouts = [call.args[2] for call in wait.call_args_list if call.args[1]]
        self.assertEqual((timeouts, callback.result()), ([0.05], 1))""",
)
#: A fetch of one job competes with the batches, so thread scheduling would decide the number of fetches. As in today's
#: test, that fetch is held back until the batches have taken the other slots.
COUNTING_FETCHES = (
    PYTHON_TESTS / "test_worker_options.py",
    """enqueue_many([()] * 70)
        self.start()
        self.addCleanup(release.set)""",
    """enqueue_many([()] * 70)
        from unittest import mock
        resume, fetch, sent = threading.Event(), disque._core.Core.fetch, []
        def fetch_batches_first(core, queues, *arguments):
            while sent and "video" in queues and not resume.is_set():
                yield "sleep", 0.01
            sent.append(queues)
            return (yield from fetch(core, queues, *arguments))
        self.enter(mock.patch("disque._core.Core.fetch", fetch_batches_first))
        self.start()
        self.addCleanup(release.set)
        self.addCleanup(resume.set)
        eventually(lambda: self.disque.length("q") == 7, "all slots but one are taken")
        resume.set()""",
)
#: By release, the lines that depend on a corrected result, on the package's layout or on chance, each with its file and
#: its replacement. Unlike with an exception, the rest of the test must still pass.
REPLACED_LINES: dict[str, list[tuple[Path, str, str]]] = {
    "0.6.0": [
        # These wait until a worker has polled a callback twice. The server now holds it, so they wait for a member.
        (
            PYTHON_TESTS / "test_task_features.py",
            'eventually(lambda: self.put_off(callback) > 1, "it has been put off")',
            'batch[2].result(PATIENCE); self.assertEqual(callback.status().state, "waiting")',
        ),
        (
            NODE_TESTS / "batches.test.js",
            "await wasOfferedTwice(disque, callback);",
            "await members.at(-1).result().catch(() => {}); assert.equal((await callback.status()).state, 'delayed');",
        ),
        # The types refused this call, which is correct if the task has a schema or is Python's.
        (
            NODE_TESTS / "task-programs.ts",
            "// @ts-expect-error It would arrive as a string.\nnew Disque()",
            "new Disque()",
        ),
        # On a busy machine, the programs were killed before they had started.
        (
            NODE_TESTS / "applications.test.js",
            "timeout: 20_000, killSignal: 'SIGKILL'",
            "signal: t.signal, killSignal: 'SIGKILL'",
        ),
        (
            NODE_TESTS / "applications.test.js",
            "await disque.call(queue, 'x')), 'done'",
            "await disque.call(queue, 'x', { timeout: 120_000 })), 'done'",
        ),
        # On a busy machine, the shortened limit on silence also killed healthy processes.
        (
            NODE_TESTS / "processes.test.js",
            "() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0));",
            "() => (note('blocks'), Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)));",
        ),
        (
            NODE_TESTS / "processes.test.js",
            "globalThis.setTimeout = (callback, ms, ...rest) => "
            "setTimeout(callback, ms === 310_000 ? 2000 : ms, ...rest);",
            """import { readFileSync } from 'node:fs';
      const isAlive = (pid) => { try { return process.kill(pid, 0); } catch { return false; } };
      // While no process is blocked, a silent one is only slow.
      const isBlocked = () => readFileSync('notes', 'utf8').match(/[0-9]+/g)?.map(Number).some(isAlive);
      globalThis.setTimeout = (callback, ms, ...rest) =>
        ms === 310_000 ? setInterval(() => isBlocked() && callback(), 2000) : setTimeout(callback, ms, ...rest);""",
        ),
    ],
    "0.7.0": [COUNTING_WAITS, COUNTING_FETCHES],
    "0.8.0": [WITH_OUTBOX_MODULES, COUNTING_WAITS, COUNTING_FETCHES],
    "0.9.0": [WITH_OUTBOX_MODULES, COUNTING_WAITS, COUNTING_FETCHES],
}
#: The releases whose private Python modules were all in one folder.
WITH_FLAT_MODULES = ("0.2.0", "0.5.8", "0.6.0", "0.7.0")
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

    def is_same(path, read=Path.read_bytes):
        return (ROOT / path).is_file() and read(ROOT / path) == read(old / path)

    support = [path for folder in (module.parent, CERTIFICATES) for path in (old / folder).rglob("*") if path.is_file()]
    # Only the module that names a TypeScript program compiles it.
    support = [path for path in support if path.suffix != ".ts" or f"'{path.name}'" in (old / module).read_text()]
    if not (ROOT / module).is_file() or not all(is_same(p.relative_to(old)) for p in support if not is_module(p)):
        return None
    split = python_tests if module.suffix == ".py" else node_tests
    (tests, rest), (todays_tests, todays_rest) = (split((root / module).read_text()) for root in (old, ROOT))
    documents = (module.parents[1] / "README.md", MANUAL)
    changed = [path.name for path in documents if not is_same(path, lambda document: examples(document, module))]
    if rest != todays_rest or any(name in rest for name in changed):
        return None
    return [
        key[1] for key, test in tests.items() if todays_tests.get(key) != test or any(name in test for name in changed)
    ]


def unpack(release, old):
    """Lay out the release's tests and the documents that they read."""
    readmes = [tests.parent / "README.md" for tests in (PYTHON_TESTS, NODE_TESTS)]
    paths = [PYTHON_TESTS, NODE_TESTS, *readmes, MANUAL, CERTIFICATES]
    command = ["git", "archive", COMMITS[release], *paths]
    archive = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout
    subprocess.run(["tar", "--extract", "--directory", old], input=archive, check=True)
    for path, line, replacement in REPLACED_LINES.get(release, []):
        before, after = (old / path).read_text().split(line)
        (old / path).write_text(before + replacement + after)
    if release in WITH_FLAT_MODULES:
        for path in (old / PYTHON_TESTS).glob("*.py"):
            path.write_text(with_todays_private_modules(path.read_text()))


def with_todays_private_modules(source):
    """Tests shorten waits by patching private modules, which were all in one folder up to 0.7.0."""
    for path in (ROOT / "clients/python/src/disque").glob("_[a-z]*/_[a-z]*.py"):
        package, name = f"disque.{path.parent.name}", path.stem
        old = f"_celery{name}" if package == "disque._celery" else name
        source = re.sub(rf"disque\.{old}\b", f"{package}.{name}", source)
        imported = name if name == old else f"{name} as {old}"
        source = re.sub(rf"from disque import {old}\b", f"from {package} import {imported}", source)
    return source.replace("disque.{module}.WAIT", "disque._worker.{module}.WAIT")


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


def run(release, old, module):
    """Return the status and name of each case, and the whole output."""
    names = tests_to_run(old, module) or []
    if module.suffix == ".py":
        command = [sys.executable, HERE / "disque_client.py", module.stem, *(f"*.{name}" for name in names)]
    else:
        if release == "0.2.0":
            # Its tests name its entry point for `import` by a path that has since changed.
            (old / module).write_text((old / module).read_text().replace("/src/index.js", "/src/index.mjs"))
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
            add_node_package(old, options.node_package.resolve())
            report(options.release, options.module, *run(options.release, old, options.module))


if __name__ == "__main__":
    main()
