"""Runs Kombu's own integration tests on our transport: the classes that Kombu runs on its Redis transport, less those that look into Redis.

The tests come from Kombu's source package, which must be on the path.
"""

import os
import socket
import sys
import time

import kombu
import pytest
from t.integration import common, test_redis

# Kombu's tests wait one second for a message, which is too short on a loaded machine.
PATIENCE = 20


class PatientConnection(kombu.Connection):
    def drain_events(self, **options):
        """Waits longer only if the server has a message, so tests that expect a timeout take no longer."""
        if any(channel._size(queue) for channel in self.transport.channels for queue in channel._active_queues):
            options["timeout"] = PATIENCE
        return super().drain_events(**options)


@pytest.fixture
def connection():
    return PatientConnection(f"disque://127.0.0.1:{os.environ['DISQUE_PORT']}")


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
    @pytest.fixture(autouse=True)
    def slow_clock(self, monkeypatch):
        """Stretches the deadline, and equally the sleep of the loop: a loop that is not woken must still miss it."""
        fire_timers = common.Hub.fire_timers
        monkeypatch.setattr(common, "monotonic", lambda: time.monotonic() / PATIENCE)
        monkeypatch.setattr(common.Hub, "fire_timers", lambda hub, **options: PATIENCE * fire_timers(hub, **options))


class Reporter:
    def pytest_runtest_logreport(self, report):
        if report.failed or report.skipped or report.when == "call":
            word = {"passed": "ok", "failed": "not ok", "skipped": "skip"}[report.outcome]
            print(f"{word} Kombu: {report.nodeid.partition('::')[2]}\n{report.longreprtext}".rstrip(), flush=True)


if __name__ == "__main__":
    sys.exit(pytest.main([__file__, "-p", "no:terminal", "-p", "no:cacheprovider", "-W", "ignore"], plugins=[Reporter()]))
