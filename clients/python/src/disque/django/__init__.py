"""A backend for `django.tasks`. As an installed app, it also provides `manage.py disque_worker`."""

from ._backend import DisqueBackend

__all__ = ["DisqueBackend"]
