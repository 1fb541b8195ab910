"""The Python program of the table of behaviour. conftest.py describes it."""

import json
import sys

import disque
from disque import Disque, Worker, current_job

#: The first that fits names an error.
WORDS = {
    disque.ResultExpired: "forgotten",
    disque.AccessDenied: "denied",
    disque.Refused: "refused",
    disque.ReplyLost: "lost",
    disque.CommitUnconfirmed: "unconfirmed",
    TimeoutError: "timeout",
    ValueError: "invalid",
}
PATIENCE = 60


def work(worker, queue, does, options):
    attempts = []

    @worker.task(queue=queue, **options)
    def task(value):
        attempts.append(current_job().attempt)
        worker.stop()
        if does == "fail":
            raise RuntimeError("broken")
        if does == "outlast":
            current_job().cancellation.wait()
        return value

    worker.grace = 0 if does == "outlast" else PATIENCE
    worker.run()
    return attempts[0]


def call_client(client, method, queue, request):
    if method == "length":
        return client.length(queue)
    if method == "call":
        return client.call(queue, "", timeout=request["timeout"])
    with client.prepared(queue, "", check_after=600, keep=request["keep"]) as id:
        for step in request["steps"]:
            client.command(*step.replace("$", id).split())
    return "committed"


def answer(url, method, queue, id=None, options=None, **request):
    if method in ("length", "call", "prepared"):
        with Disque(url) as client:
            return call_client(client, method, queue, request)
    worker, options = Worker(url, threads=1), options or {}
    if method == "work":
        return work(worker, queue, request["does"], options)
    task = worker.task(queue=queue)(lambda value: None)
    if method == "enqueue":
        task = task.using(enqueue_timeout=PATIENCE, **options)
        return {"id": (task.after([task.handle(id)]) if id else task).enqueue(None).id}
    if method == "enqueue_many":
        keys = request["keys"]
        return [
            each.id for each in task.using(enqueue_timeout=PATIENCE).enqueue_many([(key,) for key in keys], keys=keys)
        ]
    handle = task.handle(id)
    if method == "progress":
        return (batch := handle.status().batch) and [
            batch.total,
            batch.open,
            batch.succeeded,
            batch.failed,
            batch.is_partial,
        ]
    if method == "status":
        status = handle.status()
        return [status.state, status.attempt, status.error]
    return handle.result(PATIENCE) if method == "result" else handle.cancel(batch=method == "cancel_batch")


for line in sys.stdin:
    try:
        reply = answer(**json.loads(line))
    except disque.JobFailed as failure:
        reply = f"failed: {failure.error or ''}"
    except Exception as error:
        reply = next((word for kind, word in WORDS.items() if isinstance(error, kind)), repr(error))
    print(json.dumps(reply), flush=True)
