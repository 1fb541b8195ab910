"""OpenTelemetry spans for adding and processing jobs, by the semantic conventions for messaging."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any
from urllib.parse import unquote

from opentelemetry import context, propagate, trace

from ._client import _partitioned, _tracing
from ._work import TryAgain
from .jobs import Job

__all__ = ["disable", "enable"]

#: The server's limits for the attributes of a job.
_MOST_ATTRIBUTES = 16
_MOST_ATTRIBUTE_BYTES = 4096


def enable(tracer_provider: trace.TracerProvider | None = None) -> None:
    """Trace all clients and workers of this process. The context travels in job attributes, such as `traceparent`."""
    _tracing.tracer = _Tracer(trace.get_tracer("disque", tracer_provider=tracer_provider))


def disable() -> None:
    _tracing.tracer = _tracing.Tracer()


class _Tracer(_tracing.Tracer):
    def __init__(self, tracer: trace.Tracer) -> None:
        self._tracer = tracer

    def current(self) -> object:
        return context.get_current()

    @contextmanager
    def send(
        self, queue: str, attributes: Mapping[str, str] | None, *, count: int | None = None, parent: Any = None
    ) -> Iterator[_tracing.Sending]:
        given = {name: value for name, value in (attributes or {}).items() if value is not None}
        # A context that the application has put into the job stays as it is.
        links = _links(propagate.extract(given))
        kind = trace.SpanKind.CLIENT if links else trace.SpanKind.PRODUCER
        about = {} if count is None else {"messaging.batch.message_count": count}
        with self._span("send", queue, kind, parent, links, about) as span:
            injected: dict[str, str] = {}
            if not links:
                propagate.inject(injected, trace.set_span_in_context(span, parent))
            sending = _tracing.Sending(_merge(given, injected))
            yield sending
            if sending.id:
                span.set_attribute("messaging.message.id", sending.id)

    @contextmanager
    def process(self, job: Job) -> Iterator[None]:
        if "_call" in vars(job):  # A chunk has jobs of many traces, so its span begins one of its own.
            creation = context.Context()
            links = [link for each in job._jobs for link in _links(propagate.extract(each.attributes), each.id)]
            about: dict[str, Any] = {"messaging.batch.message_count": len(job._jobs)}
        else:
            creation = propagate.extract(job.attributes)
            links = _links(creation)
            about = {"messaging.message.id": job.id, "messaging.disque.attempt": job.failures + 1}
        with self._span("process", job.queue, trace.SpanKind.CONSUMER, creation, links, about) as span:
            token = context.attach(trace.set_span_in_context(span, creation))
            try:
                yield
            finally:
                context.detach(token)

    @contextmanager
    def _span(
        self,
        operation: str,
        queue: str,
        kind: trace.SpanKind,
        parent: context.Context | None,
        links: list[trace.Link],
        about: Mapping[str, Any],
    ) -> Iterator[trace.Span]:
        attributes = {
            "messaging.system": "disque",
            "messaging.operation.name": operation,
            "messaging.operation.type": operation,
            "messaging.destination.name": queue,
            **about,
        }
        # Backends group spans by name, so that must not have a value for each customer.
        if task := _partitioned.task_of(queue):
            attributes["messaging.destination.partition.id"] = unquote(queue[len(task) + 1 :])
        span = self._tracer.start_span(f"{operation} {task or queue}", parent, kind, attributes, links)
        try:
            yield span
        except TryAgain:
            raise
        except BaseException as error:
            name = f"{type(error).__module__}.{type(error).__qualname__}"
            span.set_attribute("error.type", name.removeprefix("builtins."))
            span.record_exception(error)
            span.set_status(trace.StatusCode.ERROR, str(error))
            raise
        finally:
            span.end()


def _links(creation: context.Context, id: str | None = None) -> list[trace.Link]:
    span = trace.get_current_span(creation).get_span_context()
    return [trace.Link(span, {"messaging.message.id": id} if id else None)] if span.is_valid else []


def _merge(given: Mapping[str, str], injected: Mapping[str, str]) -> dict[str, str]:
    """Tracing must not make the server refuse a job, so what does not fit is left out."""
    merged = dict(given)
    for name in sorted(injected.keys() - given.keys(), key=lambda name: name != "traceparent"):
        larger = {**merged, name: injected[name]}
        size = sum(len(str(text).encode()) + 4 for pair in larger.items() for text in pair)
        if len(larger) <= _MOST_ATTRIBUTES and size <= _MOST_ATTRIBUTE_BYTES:
            merged = larger
    return merged
