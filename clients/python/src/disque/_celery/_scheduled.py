"""Extends `celery inspect scheduled` with the delayed tasks that the servers hold."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from celery.worker.control import Panel
from celery.worker.request import Request

from .._connection._protocol import Word, to_fields, to_text
from ..client import Disque
from ..errors import DisqueError, Loading, ReplyLost, Unreachable
from ..jobs import Job
from . import _messages
from ._cluster import log

#: Most delayed tasks that are listed for one queue.
LIMIT = 10_000
#: Jobs that a node visits in one JSCAN.
PAGE = 1000
#: Seconds for which one worker answers for a queue, so that the others neither scan it nor list its tasks again.
CLAIM_TTL = 2

_celery_scheduled = Panel.data["scheduled"]


def install() -> None:
    Panel.data["scheduled"] = Panel.data["dump_schedule"] = scheduled


def scheduled(state: Any, **options: Any) -> list[dict[str, Any]]:
    entries: list[dict[str, Any]] = _celery_scheduled(state, **options)
    consumer = state.consumer.task_consumer
    if not consumer or state.consumer.connection.transport.driver_type != "disque":
        return entries
    channel = consumer.channel
    try:
        for queue in (channel.prefix + queue.name for queue in consumer.queues):
            if _claim(channel.disque, f"{channel.prefix}celery.inspections", queue, state.hostname):
                for job in _delayed_jobs(channel.disque, queue):
                    # A foreign job or an unknown task is reported when it is delivered.
                    with suppress(Exception):
                        entries.append(_entry(state, consumer, job, options.get("safe", False)))
    except DisqueError as error:
        log.warning("the delayed tasks in the servers cannot be listed: %s", error)
    return entries


def _claim(disque: Disque, claims: str, queue: str, hostname: str) -> bool:
    disque.add(claims, hostname, key=queue, ttl=CLAIM_TTL)
    return to_fields(disque.command("SHOW", "KEY", claims, queue)).get("body") == hostname.encode()


def _delayed_jobs(disque: Disque, queue: str) -> Iterator[Job]:
    seen: set[bytes] = set()
    for node in disque._core.pool.topology.members():
        cursor = None
        while cursor != b"0":
            words: list[Word] = ["JSCAN", cursor or 0, "COUNT", PAGE, "QUEUE", queue, "STATE", "delayed"]
            try:
                cursor, rows = disque._run(disque._core.command([*words, "REPLY", "all"], repeatable=True, node=node))
            except (Loading, ReplyLost, Unreachable) as error:
                log.warning("the delayed tasks of one node may be missing: %s", error)
                break
            for fields in map(to_fields, rows):
                if fields["id"] not in seen:
                    seen.add(fields["id"])
                    yield Job(to_text(fields["id"]), queue, fields["body"])
                if len(seen) == LIMIT:
                    return


def _entry(state: Any, consumer: Any, job: Job, safe: bool) -> dict[str, Any]:
    message = consumer.channel.Message(_messages.decode(job), channel=consumer.channel, accept=consumer.accept)
    request = Request(message, app=state.app, hostname=state.hostname)
    # 6 is the priority of ETA entries in Celery's timer.
    return {"eta": request.eta.isoformat(), "priority": 6, "request": request.info(safe=safe)}
