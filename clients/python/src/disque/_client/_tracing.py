"""Where clients and workers report spans. `disque.opentelemetry.enable` replaces the tracer, which does nothing."""

from collections.abc import Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass

from ..jobs import Job


@dataclass
class Sending:
    #: The job's attributes, with the trace context.
    attributes: Mapping[str, str] | None
    #: Set by the client once the job is added.
    id: str | None = None


class Tracer:
    def current(self) -> object:
        """The trace context, as a `parent` for a later `send`."""
        return None

    def send(
        self, queue: str, attributes: Mapping[str, str] | None, *, count: int | None = None, parent: object = None
    ) -> AbstractContextManager[Sending]:
        return nullcontext(Sending(attributes))

    def process(self, job: Job) -> AbstractContextManager[object]:
        return nullcontext()


tracer = Tracer()
