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


def run(job: str, body: str) -> list[str]:
    """Returns the command that reports the job, and its options."""
    # Our packages write these two bodies, which `perform` would misread.
    if body.startswith('{"$after":'):
        return ["NACK", "DEAD", "REASON", "only a package can run this body"]
    try:
        if body != '{"$barrier":true}':
            perform(job, body)
    except Exception as error:
        return ["NACK", "REASON", repr(error)]
    return ["ACKJOB"]


for number in (signal.SIGTERM, signal.SIGINT):
    signal.signal(number, lambda *_: stopping.set())

while not stopping.is_set():
    with contextlib.suppress(Unavailable):
        jobs = call("GETJOB", "TIMEOUT", 1000, "LEASE", LEASE, "WITHTOKEN", "FROM", "emails")
        if not jobs:
            continue
        [(_, job, body, _, token)] = jobs
        command, *options = run(job, body)
        try:
            call(command, job, "TOKEN", token, *options)
        except redis.ResponseError as error:
            logging.warning("cannot report %s: %s", job, error)
