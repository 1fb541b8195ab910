"""Asks the cluster about a job with SHOW … GLOBAL.

A lookup raises `Unsupported` if it needs the answer of a node of Disque 1.0-rc1.
"""

import logging
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from .._connection._protocol import Call, to_fields, to_text
from .._core import GLOBAL_WAIT, Core
from ..errors import Refused, ReplyLost, Unsupported
from . import _ids

log = logging.getLogger("disque")

#: The reply to SHOW. It is empty if no node knows the job.
Fields = dict[str, Any]


class Unanswered(ReplyLost):
    """No node that has answered knows the job, but a silent one may."""


def show(core: Core, id: str) -> Call[Fields]:
    """Return a job as one of its holders shows it."""
    return _ask(core, id)


def latest(core: Core, id: str, *, needs_state: bool, with_body: bool = False) -> Call[Fields]:
    """Return the latest job that redrives have made of a job, or that job itself.

    A job that this user may not read raises `Refused` if `needs_state` is set, and otherwise counts as unknown.
    """
    try:
        return (yield from _ask(core, id, "FOLLOW", *([] if with_body else ["BRIEF"])))
    except Refused as error:
        if needs_state or error.code != "NOPERM":
            raise
        return {}


def id_of(job: Mapping[str, Any], first: str) -> str:
    """Return the ID of the job that `latest` has found for `first`. Without a redrive, that is `first` as given."""
    return first if not job or to_text(job["id"]) == _ids.for_server(first) else to_text(job["id"])


def refuse_other_task(job: Mapping[str, Any], task: str | None) -> None:
    """Raise if the reply to SHOW names a queue that is neither that of `task`, nor one of its partitions."""
    # A dead letter is in a queue of its own, and names the one that it came from.
    origin = to_fields((job.get("letter") or job).get("dead-letter"))
    queue = to_text(origin.get("from") or job.get("queue") or "")
    if task is not None and queue and not f"{queue}/".startswith(f"{task}/"):
        raise ValueError(f"job {to_text(job['id'])} belongs to another task than {task}: use the handle of that task")


def check_task(core: Core, id: str, task: str | None) -> Call[None]:
    """Like `refuse_other_task`, for a job that this user can look up."""
    if task is not None and _ids.is_id(id):
        with suppress(Refused, Unanswered, Unsupported):
            refuse_other_task((yield from _send(core, id, "FOLLOW", "BRIEF")), task)


def is_unfinished(job: Mapping[str, Any]) -> bool:
    return bool(job) and job["state"] not in (b"done", b"acked")


def history(core: Core, id: str) -> Call[list[Any] | None]:
    """Return the entries of a job's history, or `None` if no reachable node knows the job."""
    try:
        job = yield from _ask(core, id)
    except Unanswered as error:
        log.warning("%s", error)
        return None
    # Of a failed job without an outcome, only its dead letter is left.
    return None if not job or ("letter" in job and "ended-at" not in job) else list(job["history"])


def _ask(core: Core, id: str, *options: str) -> Call[Fields]:
    job = yield from _send(core, id, "WORKER", "HISTORY", *options)
    if not job:
        # GLOBAL hides a job that this user may not read. A plain SHOW raises the reason.
        yield from core.command(["SHOW", id], repeatable=True)
    return job


def _send(core: Core, id: str, *options: str) -> Call[Fields]:
    try:
        job = to_fields(
            (yield from core.command(["SHOW", id, "GLOBAL", *options], patience=GLOBAL_WAIT, repeatable=True))
        )
    except Refused as error:
        if error.code == "PARTIAL":
            raise Unanswered(f"a node that may know job {id} did not answer") from error
        if "too old" in str(error):
            raise Unsupported(f"job {id} cannot be looked up: {error}") from None
        raise
    return {**job, "letter": to_fields(job["letter"])} if "letter" in job else job
