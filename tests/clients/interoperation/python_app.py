"""The Python program of test_interoperation.py, which describes it."""

import json
import os
import sys

from disque import JobFailed, Worker, current_batch

role, url = sys.argv[1:]
worker = Worker(url)


@worker.task(max_attempts=2)
def divide(dividend: float, divisor: float) -> float:
    if not divisor:
        raise ValueError("the divisor is zero")
    return dividend / divisor


@worker.task
def ping() -> str:
    return "pong"


@worker.task
def nothing() -> None:
    pass


@worker.task
def report(title: str) -> list[str]:
    batch = current_batch()
    return [title, *(member.status().state for member in batch), str(batch[0].result())]


@worker.task
def process_id() -> int:
    return os.getpid()


def error_of(handle):
    try:
        handle.result()
    except JobFailed as failure:
        return failure.error
    raise AssertionError("the job has not failed")


def outcome_of(handle):
    try:
        return handle.result()
    except JobFailed as failure:
        return failure.error


def produce():
    good, bad = divide.enqueue(1, 10), divide.enqueue(1, 0)
    callback = report.after([good, bad], only_if_succeeded=False).enqueue("größe ✓")
    return {
        "result": good.result(),
        "error": error_of(bad),
        "attempts": bad.status().attempt,
        "callback": outcome_of(callback),
        "after a success": outcome_of(report.after([good], only_if_succeeded=True).enqueue("all")),
        "after a failure": error_of(report.after([good, bad], only_if_succeeded=True).enqueue("all")),
        "without arguments": ping.enqueue().result(),
        "without result": nothing.enqueue().result(),
    }


if role == "work":
    worker.run()
else:
    print(json.dumps(produce()))
