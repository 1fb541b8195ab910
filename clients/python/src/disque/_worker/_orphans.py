"""The jobs of a worker process that has ended. Another process gives them back, since that takes the application."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any, NamedTuple

from .._connection._protocol import Call, to_fields, to_text
from .._core import Core
from .._tasks import _rules
from .._work import log
from ..cancellation import JobAborted
from ..errors import DisqueError, ProcessDied
from ..jobs import Job
from ._delivery import Delivery, Outcome
from ._job_table import Record
from ._registry import Functions


class Orphan(NamedTuple):
    record: Record
    #: How the process has ended.
    death: str
    #: If the job has passed its time limit: the stack of its code, as far as it is known.
    hung_at: str | None = None
    have_hooks_seen: bool = False

    @property
    def error(self) -> Exception:
        if self.hung_at is not None:
            return JobAborted("time-limit")
        return ProcessDied(self.death, is_counted=self.record.is_suspect)


def job_of(record: Record) -> Job:
    """The job without its body."""
    return Job(record.id, record.queue, b"", record.nacks, record.additional_deliveries, token=record.token)


def group(orphans: list[Orphan], functions: Functions[Any]) -> list[list[Orphan]]:
    """The jobs of chunks are many, so those with the same queue and fate are given back and logged together."""
    groups: dict[object, list[Orphan]] = {}
    for orphan in orphans:
        record = orphan.record
        is_chunked = functions._with_task(job_of(record))._task_queue in functions._chunking
        groups.setdefault((record.queue, orphan.death, orphan.hung_at) if is_chunked else record.key, []).append(orphan)
    return list(groups.values())


def give_back(
    core: Core, orphan: Orphan, functions: Functions[Any], is_stopping: Callable[[], bool], *, is_logged: bool
) -> Call[Delivery | None]:
    """Return the delivery if it was still unsettled. The token keeps this from affecting a later one."""
    job = job_of(orphan.record)
    try:
        shown = yield from _rules.show(core, job)
        # The process may have settled the job just before it died.
        is_requeued = 1 + shown.get("nacks", 0) + shown.get("additional-deliveries", 0) > job._turn
        if is_requeued or shown.get("state") in (b"done", b"acked"):
            return None
        attributes = {name: to_text(value) for name, value in to_fields(shown.get("attributes")).items()}
        job = replace(job, body=shown.get("body", b""), attributes=attributes)
        delivery = Delivery(job._with_failures(shown.get("attempt", job.nacks + 1) - 1), functions)
        if delivery.job._task_queue in functions._chunking and (crashes := _rules.crashes(shown)):
            orphan = orphan._replace(death=f"crash {crashes + 1}: {orphan.death}")
        delivery.hung_at, delivery._has_logged = orphan.hung_at or "", is_logged
        yield from delivery.settle(core, Outcome(error=orphan.error), is_stopping)
    except DisqueError as failure:
        log.warning("job %s of a dead process waits for its lease to end: %s", job.id, failure)
        return None
    return delivery
