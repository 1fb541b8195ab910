"""The application of the Python workers. As a program, it enqueues so many jobs for each of so many customers."""

import os
import sys
import time

import disque

worker = disque.Worker(os.environ["NODES"], threads=int(os.environ["SLOTS"]), grace=1)
runs = os.open(os.environ["RUNS"], os.O_WRONLY | os.O_APPEND)


@worker.task(partitioned=True, lease=5.0)
def sync(order: int, seconds: float = 0) -> None:
    job = disque.current_job()
    os.write(runs, f"{time.time()} {job.partition} {order} {job.attempt}\n".encode())
    if seconds:
        time.sleep(seconds)


@worker.task
def busy(order: int, seconds: float) -> None:
    os.write(runs, f"{time.time()} busy {order} 1\n".encode())
    time.sleep(seconds)


if __name__ == "__main__":
    customers, jobs = map(int, sys.argv[1:])
    for customer in range(customers):
        sync.using(partition=customer).enqueue_many([(order,) for order in range(jobs)])
