"""The app's label, which would otherwise be `django`, and what it does when Django starts."""

from contextlib import suppress
from wsgiref.handlers import BaseHandler

from django.apps import AppConfig
from django.conf import settings
from django.utils.module_loading import import_string

from ._backend import DisqueBackend
from ._settings import Hidden, hide_secrets


class DisqueConfig(AppConfig):  # type: ignore[misc]
    name = "disque.django"
    label = "disque"

    def ready(self) -> None:
        """Django makes a backend only when it is first used, and an error report may come before that."""
        for params in settings.TASKS.values():
            with suppress(ImportError):  # Django reports it when that backend is used.
                backend = import_string(params.get("BACKEND", ""))
                if isinstance(backend, type) and issubclass(backend, DisqueBackend):
                    hide_secrets(params)
                    _hide_copies(params.get("OPTIONS", {}).get("url"))


def _hide_copies(url: object) -> None:
    """Hide a URL with a password where it comes from: in another setting, or in the environment.

    `runserver` copies the environment into `request.META`, which is part of a report.
    """
    if not (isinstance(url, Hidden) and "@" in url):
        return
    # Reading each setting through `settings` would cause the warnings of those that are deprecated.
    for name, value in list(vars(settings._wrapped).items()):
        if isinstance(value, str) and value == url:
            setattr(settings, name, url)
    BaseHandler.os_environ.update({name: url for name, value in BaseHandler.os_environ.items() if value == url})
