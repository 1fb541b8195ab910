import postgres
import pytest
from processes import start_cluster
from shop import Shop


@pytest.fixture(scope="session")
def database_server():
    with postgres.started("fsync=off", "timezone=Asia/Kolkata") as server:
        yield server


@pytest.fixture(scope="session")
def open_shop(database_server):
    def open(kind, folder, cleanup, **environment):
        url = f"sqlite:///{folder}/shop.db" if "sqlite" in kind else database_server.new_database()
        return Shop(kind, url, start_cluster(cleanup, 3), folder, cleanup, **environment)

    return open
