"""Fixtures that pytest finds through the entry point in pyproject.toml."""

from collections.abc import Iterator

import pytest

from .client import Disque
from .testing import Capture, TemporaryServer, capture


@pytest.fixture
def disque_tasks() -> Iterator[Capture]:
    """Keeps the tasks that the test enqueues in memory, without a server."""
    with capture() as tasks:
        yield tasks


@pytest.fixture
def disque_server() -> Iterator[TemporaryServer]:
    """A new, empty disque server."""
    with TemporaryServer() as server:
        yield server


@pytest.fixture
def disque_client(disque_server: TemporaryServer) -> Iterator[Disque]:
    """A client of `disque_server`."""
    with Disque(disque_server.address) as client:
        yield client
