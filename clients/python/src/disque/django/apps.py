"""The app's label, which would otherwise be `django`."""

from django.apps import AppConfig


class DisqueConfig(AppConfig):  # type: ignore[misc]
    name = "disque.django"
    label = "disque"
