"""Sends commands through redis-py's Sentinel mode. Threads can share it. README.md describes the settings."""

import logging
import os
import re
import threading
import time
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

NODES = [node.rsplit(":", 1) for node in os.getenv("DISQUE_NODES", "127.0.0.1:7711").split(",")]
# Another node may accept the command after these errors. redis-py raises some others as ConnectionError.
TEMPORARY = re.compile("LEAVING|IDONTKNOW|NOREPL|MISCONF|IOERR|STALE .*did not answer")

options: dict[str, Any] = {"username": os.getenv("DISQUE_USER"), "password": os.getenv("DISQUE_PASSWORD")}
options |= {"protocol": 3, "decode_responses": True, "socket_connect_timeout": 1, "retry": Retry(NoBackoff(), 0)}
# Otherwise a body or an error text that is not UTF-8 would end the worker.
options |= {"encoding_errors": "backslashreplace"}
if authority := os.getenv("DISQUE_CA"):
    options |= {"ssl": True, "ssl_ca_certs": authority}
sentinel = redis.Sentinel([(host, int(port)) for host, port in NODES], sentinel_kwargs=options | {"socket_timeout": 1})
client: Any = sentinel.master_for("disque", socket_timeout=4, **options)
# Set this when the program is asked to stop.
stopping = threading.Event()


class Unavailable(Exception):
    """No node has confirmed the command, which may or may not have run."""


def call(*command: str | int) -> Any:
    """Sends a command that is safe to repeat, and repeats it through an outage of up to 30 seconds."""
    start = time.monotonic()
    while True:
        try:
            return client.execute_command(*command)
        except redis.RedisError as error:
            if isinstance(error, redis.ResponseError) and not TEMPORARY.match(str(error)):
                raise
            logging.warning("repeating: %s", error)
            # A stopping worker gives up a fetch soon, but waits for a failover to report its job.
            when_stopping = 2 if command[0] in ("GETJOB", "DECLARE") else 10
            if time.monotonic() - start > (when_stopping if stopping.is_set() else 30):
                raise Unavailable(error) from error
            time.sleep(0.2)
