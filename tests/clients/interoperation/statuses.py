"""The Python program of test_statuses.py, which describes it."""

import json
import sys

from disque import AccessDenied, JobFailed, ResultExpired, Worker


def call(handle, method):
    try:
        if method == "status":
            status = handle.status()
            return [status.state, status.attempt, status.error]
        return handle.result(20) if method == "result" else handle.cancel()
    except JobFailed as failure:
        return {"failed": failure.error}
    except ResultExpired:
        return "forgotten"
    except AccessDenied:
        return "denied"


for line in sys.stdin:
    url, method, id = line.split()
    worker = Worker(url)
    print(json.dumps(call(worker.task(queue="q")(lambda: None).handle(id), method)), flush=True)
