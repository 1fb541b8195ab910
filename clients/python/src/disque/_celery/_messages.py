"""Kombu's messages as job bodies, and revocations that outlive the workers."""

import base64
import sys
import time
from datetime import UTC, datetime
from typing import Any

from kombu import serialization
from kombu.utils import json

from .._client._options import AddOptions, milliseconds, option_words
from .._connection import _deadline
from .._connection._protocol import Request, Word, to_fields
from ..client import Disque
from ..errors import AccessDenied, DisqueError
from ..jobs import Job
from ._cluster import log, replication_timeout

Message = dict[str, Any]

#: Most records of revocations in one round trip.
PIPELINE = 500
#: Seconds for which a revocation is kept if messages have no TTL.
REVOCATION_TTL = 30 * 86_400


def decode(job: Job) -> Message:
    """Raise `ValueError` for a job that would crash the consumer."""
    try:
        message: Message = json.loads(job.body)
        properties = message["properties"]
        headers = message.get("headers") or {}
        delivery_info = properties.setdefault("delivery_info", {})
        if not isinstance(headers, dict) or not isinstance(delivery_info, dict):
            raise TypeError("headers and delivery_info must be objects")
        if "task" in headers and not (isinstance(headers["task"], str) and headers.get("id")):
            raise TypeError("a task needs a name and an ID")
    except Exception as error:
        raise ValueError(f"not a Kombu message ({type(error).__name__})") from error
    properties["delivery_tag"] = job.id
    if job._turn > 1:
        delivery_info["redelivered"] = True
    return message


def outgoing_payload(message: Message) -> dict[str, Any]:
    """The body of a message that this process has serialized, so it is trusted. Empty unless it is a dict."""
    try:
        body = message["body"]
        if message["properties"].get("body_encoding") == "base64":
            body = base64.b64decode(body)
        payload = serialization.loads(body, message["content-type"], message["content-encoding"], force=True)
    except Exception:  # It is compressed, or its serializer cannot decode.
        return {}
    return payload if isinstance(payload, dict) else {}


def is_task(message: Message) -> bool:
    """In Celery's message protocol 1, the name of the task is in the body."""
    return "task" in (message.get("headers") or {}) or "task" in outgoing_payload(message)


def is_celery_task(message: Message) -> bool:
    """Unlike `is_task`, this excludes an application's own message that merely has a field named `task`."""
    headers = message.get("headers") or {}
    return {"task", "id"} <= headers.keys() or {"task", "id", "args"} <= outgoing_payload(message).keys()


def seconds_until_eta(message: Message) -> float | None:
    if not (eta := (message.get("headers") or {}).get("eta")):
        return None
    at = datetime.fromisoformat(eta.replace("Z", "+00:00"))
    left = (at if at.tzinfo else at.replace(tzinfo=UTC)).timestamp() - time.time()
    return left if left > 0.001 else None


class Revocations:
    """The IDs of revoked tasks.

    Workers forget revoked IDs when they restart, and a delayed task can outlive them. So the servers keep a record. A
    record is a job with the task's ID as its key. It is delayed for its whole life, so that it is not a backlog.
    """

    def __init__(self, disque: Disque, prefix: str, ttl: float | None) -> None:
        self._disque = disque
        self._queue = f"{prefix}celery.revoked"
        self._ttl = REVOCATION_TTL if ttl is None else ttl

    def record(self, control_message: Message) -> None:
        command = outgoing_payload(control_message)
        if command.get("method") != "revoke" or command.get("destination") or command.get("pattern"):
            return
        ids = command["arguments"].get("task_id") or []
        keys = [str(id) for id in (ids if isinstance(ids, (list, tuple, set)) else [ids])]
        try:
            for start in range(0, len(keys), PIPELINE):
                with self._disque._core.deadline_of_add(replication_timeout(self._disque)):
                    self._add_records(keys[start : start + PIPELINE])
        except DisqueError as error:
            log.warning("only the running workers know of this revocation: %s", error)

    def _add_records(self, keys: list[str]) -> None:
        """Add them in one pipeline. A record that fails there is added again singly, which can change the node."""
        disque, timeout = self._disque, replication_timeout(self._disque)
        options: AddOptions = {"replace": True, "delay": self._ttl, "ttl": self._ttl + 1}
        words: list[Word] = ["ADDJOB", self._queue, "", milliseconds(timeout), *option_words(**options)]
        limit, deadline = timeout + disque._core.pool.reply_timeout, _deadline.current.get()
        requests = [Request([*words, "DEDUP", key], limit, deadline, is_repeatable=True) for key in keys]
        disque._run(disque._core.pool.exchange(requests))
        for key, request in zip(keys, requests, strict=True):
            if request.error:
                options["key"] = key
                disque.add(self._queue, "", timeout=timeout, **options)

    def apply(self, job: Job, message: Message) -> None:
        """If a delayed task was revoked, tell this worker, which then discards it in Celery's usual way."""
        headers = message.get("headers") or {}
        state = sys.modules.get("celery.worker.state")
        if not (state and headers.get("eta") and "task" in headers):
            return
        try:
            revoked = self._created("KEY", self._queue, str(headers["id"]))
            # A later task may use the same ID.
            if revoked and revoked >= self._created(job.id):
                state.revoked.add(headers["id"])
        except AccessDenied:  # Then the revocation was not recorded either, which its sender has logged.
            pass
        except DisqueError as error:
            log.warning("could not check whether task %s is revoked: %s", headers["id"], error)

    def _created(self, *job: str) -> int:
        reply = self._disque._run(self._disque._core.command(["SHOW", *job], repeatable=True))
        return int(to_fields(reply).get("ctime", 0))
