"""Runs Kombu's own integration tests on our transport: the classes that Kombu runs on its Redis transport, less those that look into Redis.

The tests come from Kombu's source package, which must be on the path.
"""

import os
import socket
import sys

import kombu
import pytest
from t.integration import common, test_redis


@pytest.fixture
def connection():
    return kombu.Connection(f"disque://127.0.0.1:{os.environ['DISQUE_PORT']}")


@pytest.fixture
def invalid_connection():
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        yield kombu.Connection(f"disque://127.0.0.1:{deaf.getsockname()[1]}")


class TestBasics(common.BasicFunctionality):
    pass


class TestExchanges(common.BaseExchangeTypes):
    pass


class TestPriorities(test_redis.test_RedisPriority):
    pass


class TestMessages(common.BaseMessage):
    pass


class TestEventLoop(common.BaseEventLoop):
    pass


class Reporter:
    def pytest_runtest_logreport(self, report):
        if report.failed or report.skipped or report.when == "call":
            word = {"passed": "ok", "failed": "not ok", "skipped": "skip"}[report.outcome]
            print(f"{word} Kombu: {report.nodeid.partition('::')[2]}\n{report.longreprtext}".rstrip(), flush=True)


if __name__ == "__main__":
    sys.exit(pytest.main([__file__, "-p", "no:terminal", "-p", "no:cacheprovider", "-W", "ignore"], plugins=[Reporter()]))
