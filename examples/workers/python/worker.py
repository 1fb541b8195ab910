"""A worker on redis-py. Replace `perform` with your own code."""

import contextlib
import json
import logging
import os
import signal
import time
import traceback
from concurrent.futures import ThreadPoolExecutor, wait

import redis
from connection import Unavailable, call, stopping

LEASE = int(os.getenv("DISQUE_LEASE", "60"))
thread = ThreadPoolExecutor(1)


def perform(job: str, body: str) -> None:
    """Runs one job. It must be safe to repeat. An exception retries it."""
    mail = json.loads(body)
    print("sending", job, "to", mail["to"], flush=True)
    time.sleep(mail.get("seconds", 0))
    if mail["to"].endswith("@down.example"):
        raise RuntimeError("the mail server is down")


def run(job: str, body: str, token: int) -> list[str]:
    """Calls `perform` in a thread, and renews the lease meanwhile. Returns the command that reports the job."""
    # Our packages write these two bodies, which `perform` would misread.
    if body.startswith('{"$after":'):
        return ["NACK", "DEAD", "REASON", "only a package can run this body"]
    if body == '{"$barrier":true}':
        return ["ACKJOB"]
    running = thread.submit(perform, job, body)
    while not wait([running], timeout=LEASE / 3).done:
        try:
            call("WORKING", job, "FOR", LEASE, "TOKEN", token)
        except (Unavailable, redis.ResponseError) as error:
            logging.warning("cannot renew %s: %s", job, error)
    if (failure := running.exception()) is not None:
        return ["NACK", "REASON", "".join(traceback.format_exception(failure))]
    # A success counts even if the lease has ended meanwhile.
    return ["ACKJOB"]


def declare() -> None:
    """States the options of the queue's jobs. Repeating that tells the server that this version still runs."""
    try:
        call("DECLARE", "emails", "MAXDELIVERIES", 20)
    except (Unavailable, redis.ResponseError) as error:
        logging.warning("cannot declare: %s", error)


for number in (signal.SIGTERM, signal.SIGINT):
    signal.signal(number, lambda *_: stopping.set())

declare_at = time.monotonic()
while not stopping.is_set():
    if time.monotonic() >= declare_at:
        declare()
        declare_at = time.monotonic() + 5
        continue
    with contextlib.suppress(Unavailable):
        jobs = call("GETJOB", "TIMEOUT", 1000, "LEASE", LEASE, "WITHTOKEN", "FROM", "emails")
        if not jobs:
            continue
        [(_, job, body, _, token)] = jobs
        command, *options = run(job, body, token)
        try:
            call(command, job, "TOKEN", token, *options)
        except redis.ResponseError as error:
            logging.warning("cannot report %s: %s", job, error)
