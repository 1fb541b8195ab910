"""Prints the CPU time that worker commands use, with all their processes: per empty task, and while idle.

`workers` runs this with the servers at DISQUE_PORT and VALKEY_PORT, in an environment that has the Python packages
and a directory that has those for Node.js. Each command has one worker process. Those for Node.js run ten tasks at a
time, and all else is the default. Needs Linux.
"""

import argparse
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import redis

#: The tasks that count as cold, and those after which a worker is warm. V8 compiles for that long.
COLD, WARM_UP = range(1000, 5000), 15_000
#: Seconds before the idle worker is measured. Dramatiq polls less often by then, and V8 has collected its garbage.
SETTLING = 30.0
IDLE_SECONDS = 10.0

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


def threads_of(pid: int) -> Iterator[Path]:
    """The threads of a process and of its descendants."""
    for thread in Path(f"/proc/{pid}/task").iterdir():
        yield thread
        for child in (thread / "children").read_text().split():
            yield from threads_of(int(child))


def usage(pid: int) -> tuple[float, int]:
    """The seconds that those threads have run, and how often they have gone to sleep."""
    while True:
        with suppress(OSError):  # One has just ended.
            texts = [(each / "schedstat").read_text() + (each / "status").read_text() for each in threads_of(pid)]
            sleeps = re.findall(r"^voluntary_ctxt_switches:\s*(\d+)", "".join(texts), re.MULTILINE)
            return sum(int(text.split()[0]) for text in texts) / 1e9, sum(map(int, sleeps))
        os.kill(pid, 0)


def measure(setup: Setup, tasks: int, directory: str) -> tuple[float, ...]:
    """Return the microseconds per warm and per cold task, and the idle worker's percentage of a core and wake-ups."""
    Path(directory, setup.file).write_text(setup.source)
    subprocess.run([*setup.producer, str(tasks)], cwd=directory, check=True)
    server = redis.Redis("127.0.0.1", int(os.environ[setup.port]), protocol=2)

    def after(count: int) -> tuple[int, float]:
        """Wait until so many tasks are fetched. Return how many are, and the CPU time."""
        while (done := tasks - int(server.execute_command(*setup.length))) < count:  # type: ignore[no-untyped-call]
            if worker.poll() is not None:
                sys.exit(f"{' '.join(setup.worker)} has ended")
            time.sleep(0.02)
        return done, usage(worker.pid)[0]

    def per_task(first: int, last: int) -> float:
        (begun, before), (done, now) = after(first), after(last)
        return (now - before) / (done - begun) * 1e6

    with server, subprocess.Popen(setup.worker, cwd=directory, stderr=subprocess.DEVNULL) as worker:
        try:
            cold, warm = per_task(COLD.start, COLD.stop), per_task(WARM_UP, tasks)
            time.sleep(SETTLING)
            before = usage(worker.pid)
            time.sleep(IDLE_SECONDS)
            seconds, sleeps = ((now - then) / IDLE_SECONDS for now, then in zip(usage(worker.pid), before, strict=True))
            return warm, cold, 100 * seconds, sleeps
        finally:
            worker.terminate()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--tasks", type=int, default=45_000, help=f"more than {WARM_UP}")
    parser.add_argument("--only", action="append", choices=SETUPS)
    options = parser.parse_args()
    if options.tasks <= WARM_UP:
        parser.error(f"--tasks must be more than {WARM_UP}")
    results: dict[str, list[tuple[float, ...]]] = {name: [] for name in options.only or SETUPS}
    for _ in range(options.rounds):
        for name, rounds in results.items():
            with tempfile.TemporaryDirectory(dir=".") as directory:
                rounds.append(measure(SETUPS[name], options.tasks, directory))
    print(f"{'median CPU time':<28} {'µs per task':>12} {'cold':>6} {'idle, %':>8} {'wake-ups/s':>11}")
    for name, rounds in results.items():
        warm, cold, idle, wakeups = (statistics.median(column) for column in zip(*rounds, strict=True))
        print(f"{name:<28} {warm:>12.0f} {cold:>6.0f} {idle:>8.2f} {wakeups:>11.1f}")


if __name__ == "__main__":
    main()
