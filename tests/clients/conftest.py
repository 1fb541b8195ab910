"""The options and fixtures that the pytest suites share. ../README.md shows how to run them."""

import contextlib
import signal

import pytest


def pytest_addoption(parser):
    parser.addoption("--worker", action="append", help="run only the tests of this kind of worker; repeatable")
    parser.addoption("--bound", type=float, metavar="SECONDS", help="fail if work takes longer to resume after a fault")


def pytest_configure():
    # Workers have their own process groups, so only the fixtures' teardown ends them.
    signal.signal(signal.SIGTERM, signal.default_int_handler)


def pytest_collection_modifyitems(config, items):
    if workers := config.getoption("worker"):
        items[:] = [
            item for item in items if hasattr(item, "callspec") and item.callspec.params.get("worker") in workers
        ]


@pytest.fixture
def cleanup(tmp_path):
    """An `ExitStack` that ends with the test. If that has failed, pytest shows the ends of the logs in `tmp_path`."""
    with contextlib.ExitStack() as stack:
        yield stack
    for log in sorted(tmp_path.glob("*.log")):
        print(f"-- {log.name}", *log.read_text(errors="replace").splitlines()[-30:], sep="\n")
