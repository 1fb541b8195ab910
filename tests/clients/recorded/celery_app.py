"""Celery's tasks: `URL work`, `URL produce CASE`, or `URL read ID...`, which prints the results."""

import json
import sys

import disque.celery  # noqa: F401
from celery import Celery

url, role, *arguments = sys.argv[1:]
app = Celery(broker=url, backend=url)


@app.task(name="divide")
def divide(dividend, divisor):
    return dividend / divisor


CASES = {
    "waiting": lambda: divide.apply_async([1], {"divisor": 10}, task_id="waiting"),
    "succeeded": lambda: app.backend.mark_as_done("succeeded", 0.1),
}

if role == "work":
    app.worker_main(["--quiet", "worker", "--pool=solo", "--without-mingle", "--without-gossip"])
elif role == "produce":
    CASES[arguments[0]]()
else:
    print(json.dumps([app.AsyncResult(id).get() for id in arguments]))
