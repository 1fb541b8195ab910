"""Runs each scenario through Celery's Redis transport on Valkey, and through ours.

tests/clients/run --only celery
"""

import pytest
from brokers import Deployment


@pytest.fixture(params=["valkey", "disque"])
def site(request, tmp_path, cleanup):
    return Deployment(request.param, tmp_path, cleanup)


@pytest.fixture(params=["prefork", "threads", "gevent", "solo"])
def pool(request):
    return request.param
