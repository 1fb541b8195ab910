"""Tests clients/php with real `artisan queue:work` and `messenger:consume` processes, on the `php` of the PATH.

tests/clients/run --only php
"""

import pytest
from applications import Laravel, Symfony, install, url_of
from processes import start_cluster


@pytest.fixture(scope="session")
def laravel_path(tmp_path_factory):
    return install("laravel", tmp_path_factory.mktemp("installed"))


@pytest.fixture(scope="session")
def symfony_path(tmp_path_factory):
    return install("symfony", tmp_path_factory.mktemp("installed"))


@pytest.fixture
def node(cleanup):
    return start_cluster(cleanup, 1)[0]


@pytest.fixture
def nodes(cleanup):
    return start_cluster(cleanup, 3)


@pytest.fixture
def laravel(laravel_path, tmp_path, cleanup, node):
    application = Laravel(laravel_path, tmp_path, cleanup)
    application.use(url_of(node))
    return application


@pytest.fixture
def symfony(symfony_path, tmp_path, cleanup, node):
    application = Symfony(symfony_path, tmp_path, cleanup)
    application.use(url_of(node))
    return application


@pytest.fixture(params=["laravel", "symfony"])
def app(request):
    return request.getfixturevalue(request.param)
