"""The application of the kind `plain`: tasks for task_worker.py. With the argument `produce`, it is their producer."""

import importlib
import json
import os
import sys
import uuid

import redis
import steps
from steps import APP

# A Redis library discovers no nodes, so its user lists them all.
with redis.Redis.from_url(APP["url"].replace("disque:", "redis:"), protocol=2, decode_responses=True) as first:
    os.environ["DISQUE_NODES"] = ",".join(f"{host}:{port}" for _, host, port, _ in first.execute_command("HELLO")[2:])
example = importlib.import_module("task_worker")

OPTIONS = {"max_attempts": "MAXDELIVERIES {0}", "lease": "RETRY {0}s", "backoff": "BACKOFF {0}s..{0}s"}


def options(task: str) -> list[str]:
    return [word for name, value in APP["tasks"][task].items() for word in OPTIONS[name].format(value).split()]


def body(name: str, job_steps: str) -> str:
    return json.dumps({"name": name, "steps": job_steps})


def schedules(task: str) -> dict[str, list[str]]:
    return {
        each["name"]: ["EVERY", f"{each['every']}s", "BODY", body(each["name"], each["steps"]), "TASKFORMAT", "1"]
        for each in APP.get("schedules", [])
        if each["task"] == task
    }


def run(job: str, /, name: str, **order: str) -> None:
    steps.report("started", name, job)
    steps.perform(name, order["steps"])
    steps.report("done", name)


def enqueue(task: str, *order: str) -> str:
    """The producer states no options, so only the worker's declaration applies."""
    return example.call("ADDJOB", task, body(*order), 2000, "TASKFORMAT", 1, "ONCE", uuid.uuid4().hex).decode()


def status(_task: str, job: str) -> str:
    reply = example.call("SHOW", job, "GLOBAL")
    shown = reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))
    return shown[b"status"].decode()


if sys.argv[1:] == ["produce"]:
    steps.produce(enqueue=enqueue, status=status)
else:
    steps.on_start()
    example.serve({task: example.Task(run, options(task), schedules(task)) for task in APP["tasks"]}, APP["slots"])
