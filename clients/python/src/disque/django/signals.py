"""Sent once in each process of `manage.py disque_worker`, with the argument `backend`."""

from django.dispatch import Signal

#: Before the process's first task.
worker_started = Signal()
#: After its last task.
worker_stopped = Signal()
