"""Today's senders send the rows that the packages of each release have inserted. ../recorded has them."""

import json

import pytest
import recordings
from processes import start_cluster, wait_until
from shop import Shop

#: What SHOW says about the job of each case. recorded/record.py has the options that the application gave.
JOBS = {
    "plain": {"retry": 60, "keep": 3600, "default-max-deliveries": 14},
    "options": {"group": b"g", "priority": 3, "attributes": [b"region", "süd".encode()], "max-deliveries": 7}
    | {"retry": 20, "keep": 50, "repl": 1},
    "delayed": {"key": b"k", "state": b"active"},
    "callback": {"attributes": None, "task-format": 1},
}


@pytest.mark.parametrize(
    "worker", [pytest.param("threads-sqlite", marks=pytest.mark.short), "asyncio", "node", "go", "java"]
)
def test_recorded_rows_become_jobs(worker, request, tmp_path, cleanup):
    is_sqlite = "sqlite" in worker
    url = f"sqlite:///{tmp_path}/shop.db" if is_sqlite else request.getfixturevalue("database_server").new_database()
    shop = Shop(worker, url, start_cluster(cleanup, 1), tmp_path, cleanup)
    rows = {
        f"{writer}-{release}-{name}": (name, job)
        for writer in ("python", "node")
        for release, name, (_, job) in recordings.load(f"outbox-{writer}")
    }
    # Each gets a queue of its own, which no worker serves.
    for queue, (_, job) in rows.items():
        shop.insert(queue, job)
    shop.start_workers(1)
    wait_until(lambda: not shop.rows(), "all rows are sent")
    for queue, (name, job) in rows.items():
        [shown] = shop.jobs(queue)
        assert shown["body"] == json.loads(job)["body"].encode(), queue
        assert {field: shown.get(field) for field in JOBS[name]} == JOBS[name], queue
    assert rows
