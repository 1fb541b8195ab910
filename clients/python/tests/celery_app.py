"""The application that the tests of the Celery broker run."""

import os
import time

from celery import Celery

app = Celery("celery_app", broker=os.environ["BROKER"], backend=os.environ.get("RESULTS", "rpc://"))
app.conf.update(
    broker_connection_retry_on_startup=True,
    broker_transport_options={"retry": 2},
    result_expires=60,
    task_default_priority=6,
)


def note(what: str) -> None:
    with open(os.environ["DONE"], "a") as done:
        done.write(f"{what} {time.time()}\n")


@app.task
def work(what):
    note(what)
    return what


@app.task
def add(numbers):
    return sum(numbers)


@app.task
def square(number):
    return number * number


@app.task
def divide(one, other):
    return one / other


@app.task(acks_late=True, reject_on_worker_lost=True)
def slow(what, seconds):
    note(f"begin-{what}")
    time.sleep(seconds)
    note(what)


@app.task(acks_late=True, reject_on_worker_lost=True)
def hangs_once(what):
    with open(os.environ["DONE"]) as done:
        is_first = f"begin-{what} " not in done.read()
    note(f"begin-{what}")
    if is_first:
        time.sleep(60)
    note(what)


@app.task(bind=True, max_retries=5)
def flaky(self, what):
    if self.request.retries < 2:
        raise self.retry(countdown=0.2)
    note(what)
