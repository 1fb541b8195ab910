"""The application of the row `celery`."""

import os
import sys

from celery import Celery

app = Celery(broker=os.environ["RECOVERY_URL"], backend=os.environ["RECOVERY_URL"])
app.conf.beat_schedule = {"tick": {"task": "record", "schedule": 1, "args": ["tick"]}}


@app.task(name="record")
def record(name):
    os.write(sys.__stdout__.fileno(), f"has run {name}\n".encode())
    return name
