"""`traced.py work|produce URL`: a task that returns its job's attribute and the ID of its trace."""

import sys

import disque
import disque.opentelemetry
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider

role, url = sys.argv[1:]
disque.opentelemetry.enable(TracerProvider())
worker = disque.Worker(url)


@worker.task
def traced():
    return [disque.current_job().attributes["region"], f"{trace.get_current_span().get_span_context().trace_id:032x}"]


if role == "work":
    worker.run()
else:
    traced.using(attributes={"region": "süd"}).enqueue()
