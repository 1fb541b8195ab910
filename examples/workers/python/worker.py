"""A worker on redis-py. Replace `perform` with your own code."""

import contextlib
import json
import logging
import os
import signal
import time

import redis
from connection import Unavailable, call, stopping

LEASE = os.getenv("DISQUE_LEASE", "60")


def perform(job: str, body: str) -> None:
    """Runs one job. It must be safe to repeat, and end within the lease. An exception retries it."""
    mail = json.loads(body)
    print("sending", job, "to", mail["to"], flush=True)
    time.sleep(mail.get("seconds", 0))
    if mail["to"].endswith("@down.example"):
        raise RuntimeError("the mail server is down")


for number in (signal.SIGTERM, signal.SIGINT):
    signal.signal(number, lambda *_: stopping.set())

while not stopping.is_set():
    with contextlib.suppress(Unavailable):
        jobs = call("GETJOB", "TIMEOUT", 1000, "LEASE", LEASE, "WITHTOKEN", "FROM", "emails")
        if not jobs:
            continue
        [(_, job, body, _, token)] = jobs
        try:
            perform(job, body)
            report = ["ACKJOB", job, "TOKEN", token]
        except Exception as error:
            report = ["NACK", job, "TOKEN", token, "REASON", repr(error)]
        try:
            call(*report)
        except redis.ResponseError as error:
            logging.warning("cannot report %s: %s", job, error)
