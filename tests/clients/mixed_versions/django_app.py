"""The same as app.py, with Django's tasks."""

import json
import sys

import disque.django
import django
from django.conf import settings
from django.tasks import default_task_backend, task

address, role, *arguments = sys.argv[1:]
backend = {"BACKEND": "disque.django.DisqueBackend", "QUEUES": [], "OPTIONS": {"url": address}}
settings.configure(INSTALLED_APPS=["disque.django"], USE_TZ=True, TASKS={"default": backend})
django.setup()


@task(queue_name="member")
def member():
    pass


@task
def finish(label):
    # The members have no return value, without which `current_batch` raises.
    return [label, disque.current_job().body.decode()]


if role == "work":
    default_task_backend.worker(arguments).run()
else:
    ids = []
    for queue, needs_success in json.loads(arguments[0]):
        options = {"only_if_succeeded": True} if needs_success else {}
        result = member.enqueue()
        ids.append(
            [result.id, disque.django.after([result], finish.using(queue_name=queue), **options).enqueue("done").id]
        )
    print(json.dumps(ids))
