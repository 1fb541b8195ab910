"""Enqueues tasks through the Python package, one after the other, until it is killed. The argument is the rate."""

import itertools
import sys
import time

from disque import DisqueError

from .tasks import TASKS, recorder


def main() -> None:
    [(queue, task)] = TASKS.items()
    for number in itertools.count():
        name, began = f"{queue}-{number}", time.monotonic()
        try:
            task.enqueue(name)
        except DisqueError as error:
            recorder.add(name, began, error=str(error))
        else:
            recorder.add(name, began)
        time.sleep(1 / float(sys.argv[1]))


if __name__ == "__main__":
    main()
