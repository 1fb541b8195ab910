"""Settings for development only: the application has no users, and so no authentication."""

import os
from pathlib import Path

SECRET_KEY = "only-for-this-example"
DEBUG = True
ROOT_URLCONF = "billing.views"
INSTALLED_APPS = ["disque.django", "billing"]
TIME_ZONE = "Europe/Berlin"

DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": os.environ.get("BILLING_DATABASE", Path(__file__).with_name("billing.sqlite3")),
        "OPTIONS": {"timeout": 30},
    }
}

TASKS = {
    "default": {
        "BACKEND": "disque.django.DisqueBackend",
        "OPTIONS": {
            "url": os.environ.get("DISQUE_URL", "localhost:7711"),
            "password": os.environ.get("DISQUE_PASSWORD"),
            "time_limit": 300,
        },
    }
}
