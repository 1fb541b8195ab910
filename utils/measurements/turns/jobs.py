"""What the jobs and the producers of both Python applications do."""

import json
import os
import sys
import time
from collections.abc import Callable


def run(queue: str, added: float, seconds: float) -> None:
    """Records the start as the job of the Laravel application does, and sleeps."""
    with open(f"{os.environ['APP_STATE']}/runs", "a") as runs:
        runs.write(json.dumps({"name": added, "queue": queue, "at": time.time()}) + "\n")
    time.sleep(seconds)


def produce(add: Callable[[str, float, float], object]) -> None:
    """Adds the jobs that the program's arguments describe."""
    queue, count, seconds, pause = sys.argv[1:]
    for _ in range(int(count)):
        add(queue, time.time(), float(seconds))
        time.sleep(float(pause))
