"""`disque-worker module:app`: runs the worker that a module defines."""

from __future__ import annotations

import argparse
import importlib
import logging
import os
import sys

from . import _command
from ._worker import _child
from . import asyncio as disque_asyncio
from .errors import DisqueError
from .worker import Worker


def main(arguments: list[str] | None = None) -> int:
    """The command."""
    parser = argparse.ArgumentParser(prog="disque-worker", description="Runs a worker until SIGTERM or Ctrl-C.")
    parser.add_argument("app", metavar="MODULE:NAME", help="where the worker is, as in tasks:worker or tasks.py")
    _command.add_arguments(parser)
    parser.add_argument("--threads", "--tasks", type=int, metavar="N", help="jobs at a time in each process, instead of the worker's setting")
    for flag, meaning in (("--only", "run only these tasks or queues"), ("--exclude", "run all but these")):
        parser.add_argument(flag, action="extend", type=lambda text: text.split(","), default=[], metavar="A,B", help=meaning)
    parser.add_argument("--log-level", choices=["debug", "info", "warning", "error"], help="by default info, unless the application configures logging")
    options = parser.parse_args(arguments)
    requests, directory = _child.spawned(), os.getcwd()
    # A program that calls this function with arguments cannot be started again.
    can_spawn = arguments is None and not requests and hasattr(os, "fork")
    if can_spawn and _command.always_spawns(vars(options)):
        _command.supervise(vars(options), sys.orig_argv[1:])
        return 0
    module, colon, name = options.app.partition(":")
    # As with `python -m`, modules of the current directory are found.
    sys.path.insert(0, os.getcwd())
    if module.endswith(".py") and os.path.isfile(module):
        module = _command.make_importable(module)
    try:
        application = importlib.import_module(module)
    except ModuleNotFoundError as error:
        if not f"{module}.".startswith(f"{error.name}."):
            raise
        parser.error(f"there is no {'file' if module.endswith('.py') else 'module'} {module} here")
    # This does nothing if the application has configured logging, so it must follow the import.
    logging.basicConfig(level="INFO", format=_command.LOG_FORMAT)
    if options.log_level:
        logging.getLogger().setLevel(options.log_level.upper())
    if (worker := getattr(application, name or "worker", None)) is None:
        parser.error(f"{module} has no {name or 'worker'}")
    if isinstance(worker, disque_asyncio.Worker):
        worker.tasks = options.threads or worker.tasks
    elif isinstance(worker, Worker):
        worker.threads = options.threads or worker.threads
    else:
        parser.error(f"{options.app} is no worker, but of type {type(worker).__name__}")
    _command.configure(worker, vars(options))
    try:
        if options.only or options.exclude:
            worker.select(options.only, exclude=options.exclude)
        if requests:
            return _child.serve(worker._serve, requests)
        if can_spawn and _command.should_spawn(vars(options)):
            _command.become_supervisor(vars(options), directory)
        _command.run(worker, vars(options))
    except (DisqueError, ValueError) as error:
        print(f"disque-worker: {error}", file=sys.stderr)
        return 1
    return 0
