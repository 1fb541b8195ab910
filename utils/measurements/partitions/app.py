"""The application of the Python workers. As a program, it enqueues so many jobs for each of so many customers."""

import os
import sys
import time

import disque

worker = disque.Worker(os.environ["NODES"])
runs = os.open(os.environ["RUNS"], os.O_WRONLY | os.O_APPEND)


@worker.task(partitioned=True, lease=5.0)
def sync(order: int) -> None:
    job = disque.current_job()
    os.write(runs, f"{time.time()} {job.partition} {order} {job.attempt}\n".encode())


if __name__ == "__main__":
    customers, jobs = map(int, sys.argv[1:])
    for customer in range(customers):
        sync.using(partition=customer).enqueue_many([(order,) for order in range(jobs)])
