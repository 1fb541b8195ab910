"""`manage.py disque_worker`."""

import logging
import os
import sys
from argparse import ArgumentParser
from typing import Any

from django.core.management.base import BaseCommand, CommandError
from django.tasks import DEFAULT_TASK_BACKEND_ALIAS, task_backends
from django.tasks.exceptions import InvalidTaskBackend

from .... import _command
from ...._worker import _child
from ....errors import DisqueError
from ... import DisqueBackend


class Command(BaseCommand):  # type: ignore[misc]
    help = "Runs the tasks of a disque backend until SIGTERM or Ctrl-C."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("queues", nargs="*", help="served in this order; default: all of QUEUES, in turns")
        parser.add_argument("--backend", default=DEFAULT_TASK_BACKEND_ALIAS, help="an alias in TASKS")
        _command.add_arguments(parser)
        parser.add_argument("--threads", type=int, default=10, metavar="N", help="tasks at a time in each (10)")
        parser.add_argument("--time-limit", type=float, metavar="SECONDS", help="for each task without its own (none)")

    def handle(self, *_: Any, **options: Any) -> None:
        requests = _child.spawned()
        _show_log(options["verbosity"])
        try:
            backend = task_backends[options["backend"]]
            if not isinstance(backend, DisqueBackend):
                raise CommandError(f"the task backend {options['backend']!r} is not disque.django.DisqueBackend")
            settings = {name: options[name] for name in ("threads", "time_limit")}
            worker = backend.worker(options["queues"], **settings)
            _command.configure(worker, options)
            if requests:
                sys.exit(_child.serve(worker._serve, requests))
            # A program that uses `call_command` cannot be started again.
            if self._called_from_command_line and hasattr(os, "fork") and _command.should_spawn(options):
                _command.become_supervisor(options, os.getcwd())
            _command.run(worker, options)
        except (DisqueError, InvalidTaskBackend, ValueError) as error:
            raise CommandError(error) from error


def _show_log(verbosity: int) -> None:
    """Django's default `LOGGING` has no handler for this package."""
    if not (logger := logging.getLogger("disque")).hasHandlers():
        handler = logging.StreamHandler()
        handler.setFormatter(logging.Formatter(_command.LOG_FORMAT))
        logger.addHandler(handler)
        logger.setLevel(logging.INFO if verbosity else logging.WARNING)
