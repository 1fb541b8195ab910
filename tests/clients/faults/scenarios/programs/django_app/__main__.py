import importlib

import django
import steps
from django.tasks import default_task_backend

django.setup()
tasks = importlib.import_module("django_app.tasks").tasks
steps.produce(
    enqueue=lambda task, *words: tasks[task].enqueue(steps.order(*words)).id,
    enqueue_at_once=lambda count, task, *words: len(
        steps.in_threads(count, lambda: tasks[task].enqueue(steps.order(*words)))
    ),
    cancel=lambda _task, id: int(default_task_backend.cancel(id)),
    discard=lambda _task, id: int(default_task_backend.cancel(id, discard=True)),
    status=lambda _task, id: default_task_backend.status(id).state,
)
