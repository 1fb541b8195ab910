"""The application of the drills, for `disque-worker`. tasks.cjs is the same for Node.js.

DRILL_QUEUES selects the tasks. A queue that is not named here gets a task that only records its run.
"""

import os
import signal
import threading
import time
from collections.abc import Callable
from typing import Any

from disque import Task, Then, Worker

from ..ledger import Recorder, drill_folder
from . import ATTEMPTS, RESULT_BYTES, SERVICE_DOWN_FILE, SERVICE_ERROR

worker = Worker(os.environ["DRILL_NODES"])
recorder = Recorder(drill_folder())


def record(name: str, padding: str = "") -> None:
    recorder.run(name)


def first(name: str, padding: str = "") -> Then:
    recorder.run(name)
    return TASKS["second"].successor(name.replace("first", "second"), padding)


def report(name: str) -> str:
    recorder.run(name)
    return os.urandom(RESULT_BYTES // 2).hex()


def call(name: str) -> None:
    if (drill_folder() / SERVICE_DOWN_FILE).exists():
        fail_through_layers(name, layers=5)
    recorder.run(name)


def fail_through_layers(name: str, layers: int) -> None:
    """Raises a chain of exceptions, whose stack trace has about 3 kB, like that of an HTTP library."""
    if layers == 0:
        raise ConnectionRefusedError("the connection was refused")
    try:
        fail_through_layers(name, layers - 1)
    except ConnectionError as error:
        raise ConnectionError(f"{SERVICE_ERROR} for {name}") from error


def greet(name: str) -> None:
    recorder.run(name)


def greet_in_locale(name: str, locale: str = "en") -> None:
    recorder.run(name)


def slow(name: str) -> None:
    time.sleep(0.5)
    recorder.run(name)


def hang(name: str) -> None:
    threading.Event().wait()


def crash(name: str) -> None:
    time.sleep(0.2)
    os.kill(os.getpid(), signal.SIGKILL)


FUNCTIONS: dict[str, Callable[..., Any]] = {
    "first": first,
    "report": report,
    "call": call,
    "greet": greet if os.environ["DRILL_VERSION"] == "1" else greet_in_locale,
    "slow": slow,
    "hang": hang,
    "crash": crash,
}
# A lease of three seconds stands in for the default, for which a crashed worker's tasks would wait at each attempt.
# `slow` has as few attempts as the failing tasks beside it, so it becomes a dead letter if it is blamed for them.
OPTIONS: dict[str, dict[str, Any]] = {
    "call": {"max_attempts": ATTEMPTS},
    "hang": {"max_attempts": ATTEMPTS, "time_limit": 1},
    "crash": {"max_attempts": ATTEMPTS, "lease": 3},
    "slow": {"max_attempts": ATTEMPTS, "lease": 3},
}

TASKS: dict[str, Task[..., Any]] = {
    queue: worker.task(queue=queue, **OPTIONS.get(queue, {}))(FUNCTIONS.get(queue, record))
    for queue in os.environ["DRILL_QUEUES"].split(",")
}
