"""Prints the CPU time that worker commands use, with all their processes: per empty task, and while idle.

`workers` runs this with the servers at DISQUE_PORT and VALKEY_PORT, in an environment that has the Python packages
and a directory that has those for Node.js. Each command has one worker process. Those for Node.js run ten tasks at a
time, and all else is the default. Needs Linux.
"""

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

import redis

#: The part of the backlog that a worker uses to warm up.
WARM_UP = 0.1
IDLE_SECONDS = 5.0

DISQUE = """
import os, sys, {package}
worker = {package}.Worker("127.0.0.1:" + os.environ["DISQUE_PORT"])

@worker.task(time_limit=60)
{definition} empty(number: int) -> None:
    pass

if __name__ == "__main__":
    for number in range(int(sys.argv[1])):
        empty.enqueue(number)
"""
DRAMATIQ = """
import os, sys, dramatiq
from dramatiq.brokers.redis import RedisBroker
dramatiq.set_broker(RedisBroker(host="127.0.0.1", port=int(os.environ["VALKEY_PORT"])))

@dramatiq.actor
def empty(number):
    pass

if __name__ == "__main__":
    for number in range(int(sys.argv[1])):
        empty.send(number)
"""
NODE = """
import { Worker } from 'disque-client';
export const worker = new Worker(`127.0.0.1:${process.env.DISQUE_PORT}`, { concurrency: 10 });
const empty = worker.task('empty-node', async () => {}, { timeLimit: 60_000 });

if (process.argv[2] === 'enqueue') {
  for (let number = 0; number < Number(process.argv[3]); number++) await empty.enqueue(number);
  process.exit();
}
"""
BULLMQ = """
import { Queue, Worker } from 'bullmq';
const connection = { host: '127.0.0.1', port: Number(process.env.VALKEY_PORT), maxRetriesPerRequest: null };

if (process.argv[2] === 'enqueue') {
  const queue = new Queue('empty', { connection });
  for (let number = 0; number < Number(process.argv[3]); number++) await queue.add('empty', number);
  process.exit();
}
new Worker('empty', async () => {}, { connection, concurrency: 10 });
"""


class Setup(NamedTuple):
    #: A file that defines the task. As a program, it enqueues as many as its argument says.
    file: str
    source: str
    producer: list[str]
    worker: list[str]
    #: The variable with the server's port, and the command that counts the waiting tasks.
    port: str
    length: list[str]


def python_setup(source: str, arguments: list[str], port: str, length: list[str]) -> Setup:
    return Setup("app.py", source, [sys.executable, "app.py"], [sys.executable, "-m", *arguments], port, length)


def disque_setup(package: str, definition: str) -> Setup:
    source = DISQUE.format(package=package, definition=definition)
    return python_setup(source, ["disque", "app"], "DISQUE_PORT", ["QLEN", "empty"])


def node_setup(source: str, program: str, port: str, length: list[str]) -> Setup:
    return Setup("app.mjs", source, ["node", "app.mjs", "enqueue"], [program, "app.mjs"], port, length)


SETUPS = {
    "Python, threads": disque_setup("disque", "def"),
    "Python, asyncio": disque_setup("disque.asyncio", "async def"),
    "Dramatiq": python_setup(DRAMATIQ, ["dramatiq", "app", "-p", "1"], "VALKEY_PORT", ["LLEN", "dramatiq:default"]),
    "Node.js": node_setup(NODE, "../node_modules/.bin/disque-worker", "DISQUE_PORT", ["QLEN", "empty-node"]),
    "BullMQ": node_setup(BULLMQ, "node", "VALKEY_PORT", ["LLEN", "bull:empty:wait"]),
}


def cpu_time(pid: int) -> float:
    """The seconds that the threads of a process and of its descendants have run."""
    total = 0.0
    for thread in Path(f"/proc/{pid}/task").iterdir():
        try:
            total += int((thread / "schedstat").read_text().split()[0]) / 1e9
            total += sum(cpu_time(int(child)) for child in (thread / "children").read_text().split())
        except OSError:  # It has just ended.
            continue
    return total


def measure(setup: Setup, tasks: int, directory: str) -> tuple[float, float]:
    """Return the microseconds per task of a backlog, and then the idle worker's percentage of a core."""
    Path(directory, setup.file).write_text(setup.source)
    subprocess.run([*setup.producer, str(tasks)], cwd=directory, check=True)
    server = redis.Redis("127.0.0.1", int(os.environ[setup.port]), protocol=2)

    def await_length(most: float) -> int:
        while (length := int(server.execute_command(*setup.length))) > most:  # type: ignore[no-untyped-call]
            if worker.poll() is not None:
                sys.exit(f"{' '.join(setup.worker)} has ended")
            time.sleep(0.05)
        return length

    with server, subprocess.Popen(setup.worker, cwd=directory, stderr=subprocess.DEVNULL) as worker:
        try:
            measured, before = await_length(tasks * (1 - WARM_UP)), cpu_time(worker.pid)
            await_length(0)
            per_task = (cpu_time(worker.pid) - before) / measured
            time.sleep(IDLE_SECONDS)  # Dramatiq polls less often after a while.
            before = cpu_time(worker.pid)
            time.sleep(IDLE_SECONDS)
            return per_task * 1e6, (cpu_time(worker.pid) - before) / IDLE_SECONDS * 100
        finally:
            worker.terminate()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--tasks", type=int, default=10_000)
    parser.add_argument("--only", action="append", choices=SETUPS)
    options = parser.parse_args()
    results: dict[str, list[tuple[float, float]]] = {name: [] for name in options.only or SETUPS}
    for _ in range(options.rounds):
        for name, rounds in results.items():
            with tempfile.TemporaryDirectory(dir=".") as directory:
                rounds.append(measure(SETUPS[name], options.tasks, directory))
    print(f"{'median CPU time':<28} {'µs per task':>12} {'idle, %':>8}")
    for name, rounds in results.items():
        per_task, idle = (statistics.median(column) for column in zip(*rounds, strict=True))
        print(f"{name:<28} {per_task:>12.0f} {idle:>8.2f}")


if __name__ == "__main__":
    main()
