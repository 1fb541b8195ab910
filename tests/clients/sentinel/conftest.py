"""Failover of unmodified Redis libraries. Needs root, because it runs in the private network of the incident drills.

tests/clients/run --only third-party --match Sentinel
"""

import sys

import pytest
from deployment import Application, Cluster
from incidents.network import Network
from incidents.processes import Process
from libraries import LIBRARIES, commands_of


@pytest.fixture(scope="session")
def network(tmp_path_factory):
    folder = tmp_path_factory.mktemp("network")
    network = Network(3, folder)
    words = [sys.executable, "-m", "incidents.programs.links", 0, 1000]
    links = Process(words, folder / "links.log", {"PYTHONPATH": ":".join(sys.path)})
    links.start()
    yield network
    links.kill()


@pytest.fixture
def cluster(network, cleanup, tmp_path):
    with Cluster(network, tmp_path) as cluster:
        yield cluster
    network.heal()


@pytest.fixture(params=LIBRARIES)
def library(request):
    return request.param


@pytest.fixture
def app(cluster, library, tmp_path_factory):
    return Application(cluster, commands_of(library, tmp_path_factory.getbasetemp() / library))
