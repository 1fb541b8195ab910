"""`disque-worker module:app`: runs the worker that a module defines."""

from __future__ import annotations

import argparse
import asyncio
import importlib
import logging
import os
import sys

from . import asyncio as disque_asyncio
from .errors import DisqueError
from .worker import Worker


def main(arguments: list[str] | None = None) -> int:
    """The command."""
    parser = argparse.ArgumentParser(prog="disque-worker", description="Runs a worker until SIGTERM or Ctrl-C.")
    parser.add_argument("app", metavar="MODULE:NAME", help="where the worker is, as in tasks:worker")
    parser.add_argument("--processes", type=int, default=1, metavar="N", help="how many processes (1)")
    parser.add_argument("--threads", "--tasks", type=int, metavar="N", help="jobs at a time in each process, instead of the worker's setting")
    parser.add_argument("--log-level", default="info", choices=["debug", "info", "warning", "error"])
    options = parser.parse_args(arguments)
    logging.basicConfig(
        level=options.log_level.upper(), format="%(asctime)s %(levelname)s %(process)d %(name)s: %(message)s"
    )
    module, colon, name = options.app.partition(":")
    # As with `python -m`, modules of the current directory are found.
    sys.path.insert(0, os.getcwd())
    try:
        application = importlib.import_module(module)
    except ModuleNotFoundError as error:
        if not f"{module}.".startswith(f"{error.name}."):
            raise
        parser.error(f"there is no module {module} here")
    if (worker := getattr(application, name or "worker", None)) is None:
        parser.error(f"{module} has no {name or 'worker'}")
    try:
        if isinstance(worker, disque_asyncio.Worker):
            worker.tasks = options.threads or worker.tasks
            if options.processes > 1:
                worker.run_processes(options.processes)
            else:
                asyncio.run(worker.run())
        elif isinstance(worker, Worker):
            worker.threads = options.threads or worker.threads
            worker.run(processes=options.processes)
        else:
            parser.error(f"{options.app} is no worker, but of type {type(worker).__name__}")
    except (DisqueError, ValueError) as error:
        print(f"disque-worker: {error}", file=sys.stderr)
        return 1
    return 0
