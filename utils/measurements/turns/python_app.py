"""The application of the Python worker. As a program, it adds jobs."""

import os

import disque

from turns import jobs

worker = disque.Worker(os.environ["DISQUE_URL"])


@worker.task
def high(added: float, seconds: float) -> None:
    jobs.run("high", added, seconds)


@worker.task
def default(added: float, seconds: float) -> None:
    jobs.run("default", added, seconds)


if __name__ == "__main__":
    jobs.produce(lambda queue, added, seconds: (high if queue == "high" else default).enqueue(added, seconds))
