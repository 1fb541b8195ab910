"""A task worker on redis-py 8, with retries, schedules and failover. Replace the last lines with your own tasks."""

import json
import logging
import os
import random
import re
import signal
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from threading import Event, Thread
from typing import Any, NamedTuple

import redis

NODES = [node.rsplit(":", 1) for node in os.getenv("DISQUE_NODES", "127.0.0.1:7711").split(",")]
TEMPORARY = re.compile("LEAVING|IDONTKNOW|NOREPL|MISCONF|IOERR|STALE .*did not answer")
login: dict[str, Any] = {"username": os.getenv("DISQUE_USER"), "password": os.getenv("DISQUE_PASSWORD"), "retry": None}
sentinel = redis.Sentinel([(host, int(port)) for host, port in NODES], sentinel_kwargs=login | {"socket_timeout": 1})
disque: Any = sentinel.master_for("disque", socket_timeout=4, encoding_errors="backslashreplace", **login)
stopping = Event()


class Task(NamedTuple):
    function: Callable[..., object]  # gets the job's ID and its arguments, and must be safe to repeat
    options: list[str]  # the words of DECLARE
    schedules: dict[str, list[str]]  # for each name, the words of CRON SET without QUEUE


def call(*command: object) -> Any:
    """Repeats a command through an outage of up to 30 seconds. If it fails, logs why and returns None."""
    deadline = time.monotonic() + 30
    while True:
        try:
            return disque.execute_command(*command)
        except redis.RedisError as error:
            logging.warning("%s has failed: %s", command[0], error)
            time.sleep(0.2)
            is_final = isinstance(error, redis.ResponseError) and not TEMPORARY.match(str(error))
            if is_final or time.monotonic() > deadline or stopping.is_set() and command[0] not in ("ACKJOB", "NACK"):
                return None


def perform(task: Task, job: bytes, body: bytes, task_format: int, failure: list[bytes]) -> list[str | bytes]:
    """Runs a job, and returns the command that reports it."""
    if failure:  # the field batch-failure, of a callback that must not run
        return ["NACK", job, "DEAD", "REASON", failure[1]]
    if task_format > 1:
        return ["NACK", job, "NOCOUNT", "DELAY", "10s", "REASON", "the job waits for a newer worker"]
    try:
        data = json.loads(body, object_pairs_hook=lambda pairs: {k: v for k, v in pairs if k != "$disque.unset"})
        task.function(job.decode(), **({} if data is None else data))
    except BaseException:
        return ["NACK", job, "REASON", traceback.format_exc()]
    return ["ACKJOB", job]


def fill_slot(tasks: dict[str, Task]) -> None:
    """Runs one job at a time in a second thread, and renews its lease. Shuffles the queues, so that none starves."""
    thread = ThreadPoolExecutor(1)
    while not stopping.is_set():
        queues = [word for queue in random.sample(list(tasks), len(tasks)) for word in ("QUEUE", queue)]
        jobs = call("GETJOB", "TIMEOUT", 1000, "WITHTOKEN", "WITHTASKFORMAT", *queues)
        for queue, job, body, _, token, _, task_format, *failure in jobs or []:
            running = thread.submit(perform, tasks[queue.decode()], job, body, task_format, failure)
            lease = 1  # Only WORKING returns the real lease, so the first renewal is early.
            while not wait([running], timeout=lease / 3).done:
                lease = call("WORKING", job, "TOKEN", token) or lease
            call(*running.result(), "TOKEN", token)


def declare(tasks: dict[str, Task]) -> None:
    for queue, task in tasks.items():
        call("DECLARE", queue, *task.options)
        schedules = ([name, len(words), *words] for name, words in task.schedules.items())
        call("CRON", "DECLARE", queue, *(word for schedule in schedules for word in schedule))


def keep_declaring(tasks: dict[str, Task]) -> None:
    while not stopping.wait(5):
        declare(tasks)


def serve(tasks: dict[str, Task], slots: int) -> None:
    """Serves each queue with its task until SIGTERM or SIGINT, and then waits for the running jobs."""
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: stopping.set())
    declare(tasks)
    for thread in (threads := [Thread(target=loop, args=[tasks]) for loop in [keep_declaring, *[fill_slot] * slots]]):
        thread.start()
    for thread in threads:
        thread.join()


if __name__ == "__main__":
    digest = ["0 9 * * *", "BODY", '{"to": "team@example.com"}', "TASKFORMAT", "1", "DEDUP", "digest"]
    mail = Task(lambda job, to: print(f"sending {job} to {to}\n", end=""), ["RETRY", "30s"], {"digest": digest})
    serve({"emails": mail}, slots=8)
