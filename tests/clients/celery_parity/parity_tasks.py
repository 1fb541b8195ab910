"""The application of the workers. Each task writes a line to the file `runs` in the folder PARITY_STATE."""

import json
import os
import pathlib
import time

from celery import Celery
from celery.concurrency.thread import TaskPool as ThreadPool
from celery.exceptions import Reject
from gevent import monkey

STATE = pathlib.Path(os.environ["PARITY_STATE"])

app = Celery()
app.conf.update(json.loads(os.environ["PARITY_SETTINGS"]))


def report_stop(pool, on_stop=ThreadPool.on_stop):
    """Celery logs a shutdown at once, but its thread pool starts prefetched tasks until this has run."""
    pool.executor.shutdown(wait=False, cancel_futures=True)
    (STATE / "pool-stopped").touch()
    on_stop(pool)


ThreadPool.on_stop = report_stop


def record(name):
    """Return how often this name has run."""
    with (STATE / "runs").open("a") as runs:
        runs.write(f"{name}\n")
    return (STATE / "runs").read_text().split().count(name)


@app.task(name="note")
def note(name):
    record(name)
    return name


@app.task(name="total")
def total(numbers):
    return sum(numbers)


@app.task(name="double")
def double(number):
    return 2 * number


@app.task(name="wait")
def wait(name, blocks=False):
    """Run until the file `gate` exists. `blocks`: like a call into C, it lets no other greenlet run."""
    record(name)
    sleep = monkey.get_original("time", "sleep") if blocks else time.sleep
    while not (STATE / "gate").exists():
        sleep(0.01)


@app.task(name="flaky", bind=True)
def flaky(self, name):
    if record(name) < 3:
        raise self.retry(countdown=0.1)
    return self.request.retries


@app.task(name="reject", acks_late=True)
def reject(name):
    if record(name) == 1:
        raise Reject(requeue=True)
