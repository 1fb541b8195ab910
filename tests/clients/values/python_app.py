"""The Python and Django programs of test_values.py, which describes them. The first argument says which."""

import dataclasses
import json
import sys
import time

import disque
import django
from django.conf import settings
from django.tasks import default_task_backend, task
from pydantic import BaseModel

kind, role, url, deploy_window = sys.argv[1:]
options = {"url": url, "deploy_window": int(deploy_window)}
settings.configure(TASKS={"default": {"BACKEND": "disque.django.DisqueBackend", "OPTIONS": options}})
django.setup()

from python_values import NOT_SENT, RESULT_ROWS, ROWS  # noqa: E402

worker = disque.Worker(url, deploy_window=int(deploy_window))


def described(value, *, with_unset):
    """All that a task can see of a value, in a form that `==` compares exactly."""
    if isinstance(value, BaseModel):
        fields = {name: vars(value)[name] for name in type(value).model_fields} | (value.model_extra or {})
        parts = [sorted(value.model_fields_set) if with_unset else None, *fields.items()]
    elif dataclasses.is_dataclass(value):
        parts = dataclasses.astuple(value)
    elif isinstance(value, (dict, set)):
        parts = sorted(value.items() if isinstance(value, dict) else value, key=repr)
    elif isinstance(value, (list, tuple)):
        parts = value
    else:
        return type(value), value
    return type(value), [described(each, with_unset=with_unset) for each in parts]


def grade(value, expected):
    for name, with_unset in (("exact", True), ("equal", False)):
        if described(value, with_unset=with_unset) == described(expected, with_unset=with_unset):
            return name
    return f"got {value!r}"


def declare(queue, function, annotations):
    function.__annotations__ = annotations
    if kind == "python":
        return worker.task(queue=queue, max_attempts=1)(function)
    function.__qualname__ = queue
    return globals().setdefault(queue, task(function))


def result_of(handle):
    if kind == "python":
        return handle.result()
    deadline = time.monotonic() + 30
    while not handle.is_finished and time.monotonic() < deadline:
        time.sleep(0.002)
        handle.refresh()
    return handle.return_value


def cases_of(name, annotation, *values):
    sent, expected = values[0], values[-1]
    gives = declare(f"result: {name}", lambda: sent, {"return": annotation})
    yield f"result: {name}", lambda: grade(result_of(gives.enqueue()), expected)
    if name in ROWS:
        takes = declare(f"argument: {name}", lambda value: grade(value, expected), {"value": annotation})
        send = lambda: result_of(takes.enqueue(sent))  # noqa: E731
        yield f"argument: {name}", (lambda: grade_refusal(send)) if name in NOT_SENT else send


def grade_refusal(case):
    outcome = attempt(case)
    return "exact" if outcome.startswith("TypeError: the argument 'value' cannot be sent") else f"sent: {outcome}"


def attempt(case):
    try:
        return case()
    except Exception as error:
        return f"{type(error).__name__}: {error}"


cases = dict(case for name, row in (ROWS | RESULT_ROWS).items() for case in cases_of(name, *row))
if role == "work":
    print(json.dumps(list(cases)), flush=True)
    (worker if kind == "python" else default_task_backend.worker()).run()
else:
    print(json.dumps({name: attempt(cases[name]) for name in json.load(sys.stdin) if name in cases}))
