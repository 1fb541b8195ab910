"""A backend for `django.tasks`. As an installed app, it also provides `manage.py disque_worker`."""

from ._backend import DisqueBackend
from ._settings import options
from ._workflows import after, current_batch, schedule

__all__ = ["DisqueBackend", "after", "current_batch", "options", "schedule"]
