"""Enqueues tasks through the Python package, with its default options."""

import argparse
import itertools
import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from disque import DisqueError

from ..ledger import Ledger, drill_folder
from .tasks import TASKS, recorder

THREADS = 8
AHEAD_SECONDS = 60


def enqueue(options: argparse.Namespace) -> None:
    """Stops at the first refusal, since each further one could take the whole timeout."""
    task, ledger = TASKS[options.queue], Ledger(drill_folder())
    kind = options.kind or options.queue
    numbers = itertools.count(options.first)
    is_refused, lock = threading.Event(), threading.Lock()

    def wait_for_workers(number: int) -> None:
        deadline = time.monotonic() + AHEAD_SECONDS
        with lock:
            while number - len(ledger.run_times.get(kind, [])) > options.ahead:
                if time.monotonic() > deadline:
                    raise SystemExit(f"the workers have finished no task for {AHEAD_SECONDS} s")
                time.sleep(0.01)
                ledger.refresh()

    def repeat() -> None:
        while not is_refused.is_set() and (number := next(numbers)) < options.first + options.count:
            if options.ahead:
                wait_for_workers(number)
            name, began = f"{kind}-{number}", time.monotonic()
            try:
                task.enqueue(name, **options.arguments)
            except DisqueError as error:
                recorder.add(name, began, error=str(error))
                is_refused.set()
            else:
                recorder.add(name, began)

    with ThreadPoolExecutor(THREADS) as pool:
        for future in [pool.submit(repeat) for _ in range(THREADS)]:
            future.result()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("queue")
    parser.add_argument("count", type=int)
    parser.add_argument("--first", type=int, default=0, help="the number in the first job's name")
    parser.add_argument("--kind", help="the kind in the jobs' names [the queue]")
    parser.add_argument("--arguments", type=json.loads, default={}, help="further arguments of the task, as JSON")
    parser.add_argument("--ahead", type=int, help="stay at most so many tasks ahead of the workers")
    enqueue(parser.parse_args())


if __name__ == "__main__":
    main()
