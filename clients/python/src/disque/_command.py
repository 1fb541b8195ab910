"""What `disque-worker` and `manage.py disque_worker` share: their options, and how they start worker processes."""

from __future__ import annotations

import json
import logging
import os
import sys
from argparse import ArgumentParser
from collections.abc import Mapping
from typing import Any, NoReturn

from . import _child, _inherited, _starters
from ._supervisor import Supervisor
from .errors import DisqueError

LOG_FORMAT = "%(asctime)s %(levelname)s %(process)d %(name)s: %(message)s"
_SETTINGS_VARIABLE = "DISQUE_SUPERVISOR_SETTINGS"
_SUPERVISOR_PROGRAM = (
    f"import json, os, sys; settings = json.loads(os.environ.pop({_SETTINGS_VARIABLE!r})); "
    "sys.path[:] = settings['path']; import disque._command as command; command.supervise(settings)"
)


def add_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("--processes", type=int, default=1, metavar="N", help="how many processes (1)")
    parser.add_argument(
        "--start-method",
        choices=["fork", "spawn"],
        help="whether processes are copies of one that has imported the application, or each import it; "
        "by default they are forked unless the import has opened connections",
    )


def should_spawn(options: Mapping[str, Any]) -> bool:
    """Call this after the application is imported."""
    if method := options["start_method"]:
        return bool(method == "spawn")
    return options["processes"] > 1 and _inherited.needs_fresh_processes()


def become_supervisor(options: Mapping[str, Any], directory: str) -> NoReturn:
    """Replace this process with a supervisor that has none of the application's connections, threads or memory.

    Its worker processes run this process's command line again, in `directory`.
    """
    settings = {
        "path": [os.path.abspath(entry) for entry in sys.path],
        "processes": max(1, options["processes"]),
        "log_level": options.get("log_level") or "info",
    }
    _child.run_exit_handlers()
    _inherited.disconnect()
    os.chdir(directory)
    arguments = [sys.executable, "-c", _SUPERVISOR_PROGRAM, *sys.orig_argv[1:]]
    os.execve(sys.executable, arguments, {**os.environ, _SETTINGS_VARIABLE: json.dumps(settings)})


def supervise(settings: Mapping[str, Any]) -> None:
    """The program that `become_supervisor` starts."""
    logging.basicConfig(level=settings["log_level"].upper(), format=LOG_FORMAT)
    try:
        Supervisor(_starters.spawning([sys.executable, *sys.argv[1:]]), settings["processes"]).run()
    except (DisqueError, ValueError, TypeError) as error:
        sys.exit(f"disque-worker: {error}")
