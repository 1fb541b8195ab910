"""Django's tasks. Arguments: `URL work QUEUE`, `URL produce CASE` (prints an ID), or `URL read ID...`."""

import json
import sys
import time

import disque.django
import django
from django.conf import settings
from django.tasks import default_task_backend, task

url, role, *arguments = sys.argv[1:]
# With the default attempts, the case `failed` would take two hours.
attempts = 1 if arguments in (["failed"], ["served"]) else None
backend = {"BACKEND": "disque.django.DisqueBackend", "QUEUES": [], "OPTIONS": {"url": url, "attempts": attempts}}
settings.configure(INSTALLED_APPS=["disque.django"], USE_TZ=True, TASKS={"default": backend})
django.setup()


@task
def divide(dividend, divisor):
    return dividend / divisor


@task
def report(title):
    return [title, *(member.return_value for member in disque.django.current_batch())]


def finished(id):
    while not (result := default_task_backend.get_result(id)).is_finished:
        time.sleep(0.01)
    return result


def describe(result):
    outcome = result.return_value if result.status == "SUCCESSFUL" else result.errors[-1].exception_class_path
    return [result.status, result.args, result.kwargs, outcome]


# The recorded release's worker serves only the queue `served`.
CASES = {
    "waiting": lambda: divide.enqueue(1, divisor=10),
    "succeeded": lambda: finished(divide.using(queue_name="served").enqueue(1, divisor=10).id),
    "failed": lambda: finished(divide.using(queue_name="served").enqueue(1, divisor=0).id),
    "callback": lambda: disque.django.after([divide.enqueue(1, divisor=10)], report, only_if_succeeded=False).enqueue(
        "größe ✓"
    ),
    "after a success": lambda: disque.django.after(
        [divide.enqueue(1, divisor=10)], report, only_if_succeeded=True
    ).enqueue("größe ✓"),
}

if role == "work":
    default_task_backend.worker(arguments).run()
elif role == "produce":
    print(json.dumps(CASES[arguments[0]]().id))
else:
    print(json.dumps([describe(finished(id)) for id in arguments]))
