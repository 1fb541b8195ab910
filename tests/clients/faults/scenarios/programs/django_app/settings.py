import steps
from steps import APP

SECRET_KEY = "only for tests"
INSTALLED_APPS = ["disque.django", "django_app"]
TASKS = {
    "default": {
        "BACKEND": "disque.django.DisqueBackend",
        "QUEUES": list(APP["tasks"]),
        "OPTIONS": steps.given("url", "queue_prefix", "enqueue_timeout"),
    }
}
