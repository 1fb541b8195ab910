"""Prints what a typed task costs before it runs: its producer's CPU time, and the server's memory while it waits.

`workers` runs this in an environment that has the Python packages and a directory that has those for Node.js. A task
has one number as its argument, and default options. The producers enqueue one task at a time, and take turns, so that
a change in the machine's load affects all alike. Each memory figure comes from a new server. Needs Linux.
"""

import argparse
import os
import socket
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from servers import free_port, wait_for

#: In turns. V8 has compiled the hot code after 15,000 small tasks.
WARM_UP = 75
TASKS_PER_TURN = 200
#: The same for tasks of 100 KB.
LARGE_TASKS_PER_TURN = 2
TURNS_PER_ROUND = 25

#: For each number that a producer reads, it enqueues so many tasks and prints its CPU time in microseconds.
PYTHON_LOOP = """
for line in sys.stdin:
    before = time.process_time()
    for number in range(int(line)):
        enqueue(number)
    print((time.process_time() - before) * 1e6, flush=True)
"""
NODE_LOOP = """
(async () => {
  for await (const line of require('node:readline').createInterface(process.stdin)) {
    const before = process.cpuUsage();
    for (let number = 0; number < Number(line); number++) await enqueue(number);
    const { user, system } = process.cpuUsage(before);
    console.log(user + system);
  }
  process.exit();
})();
"""
PYTHON = """
import sys, time, disque
def empty(number: int) -> None: ...
enqueue = disque.Worker("127.0.0.1:" + sys.argv[1]).task(empty).enqueue
"""
DRAMATIQ = """
import sys, time, dramatiq
from dramatiq.brokers.redis import RedisBroker
def empty(number): ...
enqueue = dramatiq.actor(empty, broker=RedisBroker(host="127.0.0.1", port=int(sys.argv[1]))).send
"""
NODE = """
const { Worker } = require('disque-client');
const task = new Worker(`127.0.0.1:${process.argv[1]}`).task('empty', async () => {});
let enqueue = (number) => task.enqueue({ number });
"""
BULLMQ = """
const { Queue } = require('bullmq');
const queue = new Queue('empty', { connection: { host: '127.0.0.1', port: Number(process.argv[1]) } });
let enqueue = (number) => queue.add('empty', { number });
"""
#: These give a task 2,500 rows instead, which are 100 KB of JSON.
PYTHON_ROWS = """
plain = [{"id": number, "name": "a name", "price": 1.5} for number in range(2500)]
"""
PYTHON_MODELS = """
import pydantic
class Row(pydantic.BaseModel):
    id: int
    name: str
    price: float
def large(rows: list[Row]) -> None: ...
task, rows = disque.Worker("127.0.0.1:" + sys.argv[1]).task(large), [Row(**row) for row in plain]
enqueue = lambda _: task.enqueue(rows)
"""
DRAMATIQ_ROWS = """
enqueue = lambda _, send=enqueue: send(plain)
"""
NODE_ROWS = """
const rows = Array.from({ length: 2500 }, (_, id) => ({ id, name: 'a name', price: 1.5 }));
const small = enqueue;
enqueue = () => small(rows);
"""


def python_pair(ours: str = "", peer: str = "") -> list[list[str]]:
    """Our producer, and its peer on Valkey."""
    return [[sys.executable, "-c", source + PYTHON_LOOP] for source in (PYTHON + ours, DRAMATIQ + peer)]


def node_pair(both: str = "") -> list[list[str]]:
    return [["node", "-e", source + both + NODE_LOOP] for source in (NODE, BULLMQ)]


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextmanager
def started(server: list[str], producer: list[str]) -> Iterator[tuple[int, Callable[[int], float]]]:
    """Yield the server's PID, and a function that enqueues so many tasks and returns the microseconds for each."""
    with ExitStack() as stack:
        port, directory = free_port(), stack.enter_context(tempfile.TemporaryDirectory())
        options = ["--port", str(port), "--bind", "127.0.0.1", "--dir", directory]
        node = subprocess.Popen([*server, *options], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        stack.callback(stack.enter_context(node).kill)
        wait_for(lambda: is_listening(port))
        client = subprocess.Popen([*producer, str(port)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        stack.enter_context(client)

        def enqueue(tasks: int) -> float:
            assert client.stdout is not None
            print(tasks, file=client.stdin, flush=True)
            return float(client.stdout.readline() or sys.exit("a producer has failed")) / tasks

        yield node.pid, enqueue


def cpu_per_task(servers: list[list[str]], producers: list[list[str]], rounds: int, tasks: int) -> list[float]:
    with ExitStack() as stack:
        running = [stack.enter_context(started(*pair)) for pair in zip(servers, producers, strict=True)]
        turns = [[enqueue(tasks) for _, enqueue in running] for _ in range(WARM_UP + rounds * TURNS_PER_ROUND)]
    return [statistics.median(column) for column in zip(*turns[WARM_UP:], strict=True)]


def resident_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def bytes_per_task(server: list[str], producer: list[str], tasks: int) -> float:
    with started(server, producer) as (pid, enqueue):
        enqueue(WARM_UP * TASKS_PER_TURN)
        before = resident_bytes(pid)
        enqueue(tasks)
        return (resident_bytes(pid) - before) / tasks


def import_milliseconds(rounds: int) -> list[float]:
    """The CPU time of importing what a producer needs, redis-py included."""
    source = "import time; before = time.process_time(); import {}; print((time.process_time() - before) * 1000)"
    commands = [[sys.executable, "-c", source.format(name)] for name in ("disque", "dramatiq.brokers.redis")]
    runs = [[float(subprocess.check_output(command)) for command in commands] for _ in range(3 * rounds)]
    return [statistics.median(column) for column in zip(*runs, strict=True)]


def print_row(name: str, ours: float, peer: float) -> None:
    print(f"{name:<40} {ours:>8.0f} {peer:>8.0f} {ours / peer:>8.2f}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("disque_server")
    parser.add_argument("valkey_server")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--waiting", type=int, default=100_000, help="the tasks whose memory is measured")
    options = parser.parse_args()
    servers = [[options.disque_server], [options.valkey_server, "--save", ""]]
    print(f"{'per enqueued task':<40} {'disque':>8} {'Valkey':>8} {'ratio':>8}")
    models = python_pair(PYTHON_ROWS + PYTHON_MODELS, PYTHON_ROWS + DRAMATIQ_ROWS)
    for name, producers, tasks in [
        ("producer CPU µs: Python; Dramatiq", python_pair(), TASKS_PER_TURN),
        ("  100 KB of models; of plain data", models, LARGE_TASKS_PER_TURN),
        ("producer CPU µs: Node.js; BullMQ", node_pair(), TASKS_PER_TURN),
        ("  100 KB", node_pair(NODE_ROWS), LARGE_TASKS_PER_TURN),
    ]:
        print_row(name, *cpu_per_task(servers, producers, options.rounds, tasks))
    print_row("CPU ms of the import: Python; Dramatiq", *import_milliseconds(options.rounds))
    sizes = [bytes_per_task(*pair, options.waiting) for pair in zip(servers, node_pair(), strict=True)]
    print_row("resident server bytes: Node.js; BullMQ", *sizes)


if __name__ == "__main__":
    main()
