"""Runs the last release's own package tests, from git history, against today's packages and DISQUE_SERVER.

A module is not run a second time if today's suites run the same bytes: the module, its support files, and the examples
in the documents that it reads. Cases are reported as lines that begin with ok or not ok, as in the other suites.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

RELEASE = "b9bbd65"
#: Tests of the release that assert a result which has since been corrected, each with the reason. The key is the name
#: in the report: `module.Class.test` for Python, the title for Node. An entry whose test does not fail is an error.
EXCEPTIONS: dict[str, str] = dict.fromkeys(
    ["test_worker.Threads.test_what_is_not_done_in_time_is_given_back", "what is not done in time is given back"],
    "it expects a shutdown to count as a failure, in `nacks`",
)
#: The same for tests whose failure depends on chance, and which may therefore pass.
CHANCE_EXCEPTIONS: dict[str, str] = {
    "test_pool.FrozenNode.test_a_lease_survives_a_node_that_forwards_its_renewal_to_a_frozen_holder": (
        "it looks for a wrong `STALE` until the jobs of the frozen node have failed over"
    ),
}

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
PYTHON_TESTS, NODE_TESTS = Path("clients/python/tests"), Path("clients/node/test")
MANUAL, CERTIFICATES = Path("docs/guides/workers.md"), Path("tests/tls")
#: What tests take from documents: code blocks, and ACL rules in the text.
EXAMPLE = re.compile(r"^```.*?^```$|`~[^`]*`", re.M | re.S)
#: How the examples begin that a module takes, if it does not simply take the first.
READS = {"test_features.py": "```python\ndef test_", "test_celery_faults.py": "`~"}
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


def is_unchanged(old, module):
    """Whether today's tree has this module of the release in `old`, and everything that it reads."""
    support = [path for folder in (module.parent, CERTIFICATES) for path in (old / folder).rglob("*") if path.is_file()]
    files = [module, *(path.relative_to(old) for path in support if not is_module(path))]
    source = (old / module).read_text()
    documents = [path for path in (module.parents[1] / "README.md", MANUAL) if path.name in source]
    return (
        all((ROOT / path).is_file() for path in files + documents)
        and all((ROOT / path).read_bytes() == (old / path).read_bytes() for path in files)
        and all(examples(ROOT / path, module) == examples(old / path, module) for path in documents)
    )


def unpack(old, node_package):
    """Lay out the release's tests and documents around today's packages."""
    readmes = [tests.parent / "README.md" for tests in (PYTHON_TESTS, NODE_TESTS)]
    paths = [PYTHON_TESTS, NODE_TESTS, *readmes, MANUAL, CERTIFICATES]
    archive = subprocess.run(["git", "archive", RELEASE, *paths], cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout
    subprocess.run(["tar", "--extract", "--directory", old], input=archive, check=True)
    package = old / NODE_TESTS.parent
    shutil.copytree(node_package / "src", package / "src")
    shutil.copy(node_package / "package.json", package)
    (package / "node_modules").symlink_to(node_package / "node_modules")


def run(old, module, python):
    """Return the status and name of each case."""
    if module.suffix == ".py":
        command = [python, HERE / "disque_client.py", module.stem]
    else:
        # The release's tests name its entry point for `import` by its path.
        (old / module).write_text((old / module).read_text().replace("/src/index.js", "/src/index.mjs"))
        command = ["node", "--test", "--test-reporter=tap", old / module]
    paths = {"DISQUE_PYTHON_TESTS": PYTHON_TESTS, "DISQUE_MANUAL": MANUAL.parent, "DISQUE_CERTIFICATES": CERTIFICATES}
    environment = {**os.environ, **{name: str(old / path) for name, path in paths.items()}}
    result = subprocess.run(command, env=environment, capture_output=True, text=True, errors="replace", check=False)
    cases = [("skip" if "# SKIP" in name else status, name) for status, name in CASE.findall(result.stdout)]
    if not cases or (result.returncode and all(status != "not ok" for status, _ in cases)):
        cases.append(("not ok", f"{module.name} ended with status {result.returncode} after {len(cases)} cases"))
    if any(status == "not ok" and name not in EXCEPTIONS | CHANCE_EXCEPTIONS for status, name in cases):
        print(f"== {module} of {RELEASE}", result.stdout, result.stderr, sep="\n", file=sys.stderr)
    return cases


def report(cases):
    reasons = EXCEPTIONS | CHANCE_EXCEPTIONS
    for status, name in cases:
        if status == "not ok" and name in reasons:
            print(f"excluded {RELEASE}: {name}: {reasons[name]}")
        else:
            print(f"{status} {RELEASE}: {name}")
    for name in EXCEPTIONS.keys() - {name for status, name in cases if status == "not ok"}:
        print(f"not ok {RELEASE}: {name} is listed as an exception, but did not fail")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--python", required=True, help="an interpreter with today's package, Celery and pytest")
    parser.add_argument("--node-package", required=True, type=Path, help="today's package, with its node_modules")
    parser.add_argument("--all", action="store_true", help="run unchanged modules too")
    parser.add_argument("covered", nargs="*", help="the Python modules that today's suites run; they run all of Node's")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="disque-released-") as directory, ThreadPoolExecutor(2) as threads:
        old = Path(directory)
        unpack(old, options.node_package.resolve())
        runs = []
        for path in filter(is_module, sorted([*(old / PYTHON_TESTS).iterdir(), *(old / NODE_TESTS).iterdir()])):
            module = path.relative_to(old)
            is_covered = module.suffix == ".js" or module.stem in options.covered
            if is_covered and not options.all and is_unchanged(old, module):
                print(f"# {RELEASE}: {module} is unchanged, and runs in today's suites")
            else:
                runs.append(threads.submit(run, old, module, options.python))
        report([case for each in runs for case in each.result()])


if __name__ == "__main__":
    main()
