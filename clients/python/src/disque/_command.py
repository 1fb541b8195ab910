"""What `disque-worker` and `manage.py disque_worker` share: their options, and how they start worker processes."""

import asyncio
import json
import logging
import os
import re
import signal
import sys
import threading
from argparse import ArgumentParser, ArgumentTypeError
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Any, NoReturn

from . import asyncio as aio
from ._supervision import _starters
from ._supervision._supervisor import Supervisor
from ._worker import _child, _inherited
from ._worker._registry import Functions
from .errors import DisqueError
from .worker import Worker

LOG_FORMAT = "%(asctime)s %(levelname)s %(process)d %(name)s: %(message)s"
_SETTINGS_VARIABLE = "DISQUE_SUPERVISOR_SETTINGS"
_SUPERVISOR_PROGRAM = (
    f"import json, os, sys; settings = json.loads(os.environ.pop({_SETTINGS_VARIABLE!r})); "
    "sys.path[:] = settings['path']; from disque._command import supervise; supervise(settings, sys.argv[1:])"
)


def add_arguments(parser: ArgumentParser) -> None:
    add = parser.add_argument
    add("--processes", type=int, default=1, metavar="N", help="how many processes (1)")
    add("--max-tasks", type=_positive, metavar="N", help="replace a process after so many jobs")
    add("--max-memory", type=_size, metavar="SIZE", help="replace a process that uses more, such as 500mb")
    add("--grace", type=_seconds, metavar="SECONDS", help="how long running jobs may take after SIGTERM (30)")
    add(
        "--health-port",
        type=_checked_health_port,
        metavar="[HOST:]PORT",
        help="serve /health/live, /health/ready and /metrics; by default on all interfaces",
    )
    add("--reload", action="store_true", help="restart when a Python file changes; for development")
    add(
        "--start-method",
        choices=["fork", "spawn"],
        help="whether processes are copies of one that has imported the application, or each import it; "
        "by default several are forked, except on macOS or if the import has opened connections",
    )


def make_importable(file: str) -> str:
    """Put the directory above the file's packages on the search path, and return the name of its module."""
    path = Path(os.path.abspath(file))
    root = path.parent
    while (root / "__init__.py").is_file() and root not in (root.parent, Path.cwd()):
        root = root.parent
    sys.path.insert(0, str(root))
    return ".".join(path.relative_to(root).with_suffix("").parts).removesuffix(".__init__")


def configure(worker: Functions[Any], options: Mapping[str, Any]) -> None:
    worker.max_tasks = options["max_tasks"] or worker.max_tasks
    worker.max_memory = options["max_memory"] or worker.max_memory
    worker.grace = worker.grace if options["grace"] is None else options["grace"]


def always_spawns(options: Mapping[str, Any]) -> bool:
    """Whether the options alone rule out forking.

    By default a single process is spawned too, because a fork would lack the threads that the import starts.
    """
    method = options["start_method"]
    return bool(options["reload"] or method == "spawn" or (method is None and options["processes"] <= 1))


def should_spawn(options: Mapping[str, Any]) -> bool:
    """Call this after the application is imported."""
    return always_spawns(options) or (options["start_method"] is None and _inherited.needs_fresh_processes())


def run(worker: Worker | aio.Worker, options: Mapping[str, Any]) -> None:
    """Run the worker in forked processes, or else in this one."""
    if options["processes"] > 1 or options["start_method"] == "fork" or options["health_port"] is not None:
        worker._check()
        _child.enable_loggers()
        supervisor = Supervisor(_starters.forking(worker._serve), max(1, options["processes"]), worker._poll)
        supervisor.run(_health_address(options))
    elif isinstance(worker, Worker):
        worker.run()
    else:
        asyncio.run(worker.run())


def become_supervisor(options: Mapping[str, Any], directory: str) -> NoReturn:
    """Replace this process with a supervisor that has none of the application's connections, threads or memory.

    Its worker processes run this process's command line again, in `directory`.
    """
    wanted = {name: options.get(name) for name in ("processes", "log_level", "reload", "health_port")}
    settings = {"path": [os.path.abspath(entry) for entry in sys.path], **wanted}
    _child.run_exit_handlers()
    _inherited.disconnect()
    os.chdir(directory)
    arguments = [sys.executable, "-c", _SUPERVISOR_PROGRAM, *sys.orig_argv[1:]]
    os.execve(sys.executable, arguments, {**os.environ, _SETTINGS_VARIABLE: json.dumps(settings)})


def supervise(settings: Mapping[str, Any], arguments: Sequence[str]) -> None:
    """Supervise processes that run Python with these arguments. This process must not have imported the application."""
    logging.basicConfig(level=(settings["log_level"] or "info").upper(), format=LOG_FORMAT)
    supervisor = Supervisor(_starters.spawning([sys.executable, *arguments]), max(1, settings["processes"]))
    for number in (signal.SIGUSR1, signal.SIGUSR2):
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, supervisor.forward)
    try:
        with _watching_code(supervisor) if settings["reload"] else nullcontext():
            supervisor.run(_health_address(settings))
    except (DisqueError, ValueError, TypeError) as error:
        sys.exit(f"disque-worker: {error}")


@contextmanager
def _watching_code(supervisor: Supervisor) -> Iterator[None]:
    try:
        import watchfiles  # type: ignore[import-not-found, unused-ignore]
    except ImportError:
        raise ValueError("--reload needs watchfiles: install disque-client[reload]") from None
    logging.getLogger("watchfiles").setLevel(logging.WARNING)
    supervisor.has_code_changed = False
    stop = threading.Event()

    def watch() -> None:
        for _ in watchfiles.watch(".", watch_filter=watchfiles.PythonFilter(), stop_event=stop):
            supervisor.has_code_changed = True

    thread = threading.Thread(target=watch, name="disque-reload")
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def _health_address(options: Mapping[str, Any]) -> tuple[str, int] | None:
    """Parse `--health-port`. Django's `call_command` bypasses the argument parser, and may pass a number."""
    if options["health_port"] is None:
        return None
    host, _, port = str(options["health_port"]).rpartition(":")
    if not (port.isascii() and port.isdigit() and int(port) < 65_536) or (":" in host and not host.startswith("[")):
        raise ValueError(f"{options['health_port']!r} is not a port such as 9000, 127.0.0.1:9000 or [::1]:9000")
    return host.strip("[]"), int(port)


def _checked_health_port(text: str) -> str:
    try:
        _health_address({"health_port": text})
    except ValueError as error:
        raise ArgumentTypeError(error) from None
    return text


def _seconds(text: str) -> float:
    with suppress(ValueError):
        if float(text) >= 0:
            return float(text)
    raise ArgumentTypeError(f"{text!r} is not a number of seconds")


def _positive(text: str) -> int:
    if not text.isdigit() or not int(text):
        raise ArgumentTypeError(f"{text!r} is not a positive number")
    return int(text)


def _size(text: str) -> int:
    """A unit is required, since other task queues read a bare number as kilobytes or as bytes."""
    if not (match := re.fullmatch(r"(\d+(?:\.\d+)?) ?([kmg])i?b?", text.lower())) or not float(match[1]):
        raise ArgumentTypeError(f"{text!r} is not a size such as 500mb or 2gb")
    return int(float(match[1]) * {"k": 1 << 10, "m": 1 << 20, "g": 1 << 30}[match[2]])
