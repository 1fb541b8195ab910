"""Measures a partitioned task whose customers all have a backlog, on three nodes, with workers under disque-worker.

It reports the share of the allowed rate that the customers get, the deliveries per job, and the CPU time of all worker
processes and of all nodes. `excess` is the most jobs by which a customer's starts have passed the guaranteed margin in
any interval. The times are taken in the task, so a worker that waits for a processor can show a small excess.

With --faults, it then replaces the workers, kills a node, lifts the limit, and checks that every job has run.

With --turns, it measures how the customers share ten slots of one process instead, with producers at each node:
- the wait of new customers, while the others have a backlog of jobs of a second, with `fair yes` and `rate 10/s`.
  With more than 100 customers the jobs are shorter, so that a round of turns takes ten seconds;
- the share of their rate that customers with quick jobs get beside a task with jobs of three seconds, also in one slot.
  Together they have a rate of ten jobs a second, or one job a minute each if that is more.
The defaults are then three customers and ten.

The window is rounded up to whole periods of the rate. For 10,000 customers, try --customers 10000 --per-minute 1.
Their jobs then fall due together, and new customers wait until the workers have caught up.
Needs Linux, a release build, and what `utils/measure incidents` needs to install the packages.
"""

import argparse
import contextlib
import json
import math
import os
import shutil
import subprocess
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from incidents import packages
from incidents.runner import exit_on_signals
from servers import RELEASE, ROOT, cpu, started, wait_for

from resp import Client

HERE = Path(__file__).parent
#: Seconds before a window, in which the workers settle, or a coordinator is replaced.
SETTLE = 5.0
PATIENCE = 300
#: The seconds of its rate by which docs/reference/edge-cases.md lets a queue be ahead, besides one job.
MARGIN = 0.1


class Start(NamedTuple):
    """One run of the task."""

    time: float
    customer: str
    order: int
    attempt: int


class Application:
    def __init__(self, installed: packages.Packages, folder: Path, nodes: list[Any], slots: int = 10) -> None:
        self._installed, self._folder, self._runs = installed, folder, folder / "runs"
        self._runs.touch()
        for name in ("app.py", "app.mjs"):
            shutil.copy(HERE / name, folder)
        (folder / "node_modules").symlink_to(installed.folder / "node_modules")
        addresses = ",".join(f"127.0.0.1:{node.port}" for node in nodes)
        self._environment = os.environ | {"NODES": addresses, "RUNS": str(self._runs), "SLOTS": str(slots)}

    def produce(self, customers: int, jobs: int) -> None:
        words = [str(self._installed.program("python")), "app.py", str(customers), str(jobs)]
        subprocess.run(words, cwd=self._folder, env=self._environment, check=True)

    @contextlib.contextmanager
    def workers(self, language: str, processes: int) -> Iterator[subprocess.Popen[bytes]]:
        commands = {
            "python": [str(self._installed.program("disque-worker")), "app"],
            "node": ["node_modules/.bin/disque-worker", "app.mjs"],
        }
        words = [*commands[language], "--processes", str(processes)]
        with subprocess.Popen(words, cwd=self._folder, env=self._environment, stderr=subprocess.DEVNULL) as supervisor:
            try:
                yield supervisor
            finally:
                supervisor.terminate()

    def starts(self) -> list[Start]:
        rows = (line.split() for line in self._runs.read_text().split("\n")[:-1])
        return sorted(Start(float(at), customer, int(order), int(attempt)) for at, customer, order, attempt in rows)


def cpu_of_tree(pid: int) -> float:
    """The CPU seconds of a process and its descendants."""
    user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    children = [int(each) for path in Path(f"/proc/{pid}/task").glob("*/children") for each in path.read_text().split()]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK") + sum(map(cpu_of_tree, children))


def excess(starts: list[Start], rate: float) -> float:
    # This is a leaky bucket for each customer. Its level is the most by which any interval up to now is ahead.
    levels: dict[str, tuple[float, float]] = defaultdict(lambda: (0.0, 0.0))
    highest = 0.0
    for start in starts:
        level, then = levels[start.customer]
        level = max(0, level - rate * (start.time - then)) + 1
        levels[start.customer], highest = (level, start.time), max(highest, level)
    return max(0, highest - 1 - rate * MARGIN)


def measure_window(app: Application, supervisor: int, nodes: list[Any], options: argparse.Namespace) -> str:
    clients = [Client(node.port) for node in nodes]

    def totals() -> list[float]:
        messages = sum(int(client.info()["cluster_stats_messages_sent"]) for client in clients)
        return [time.time(), cpu_of_tree(supervisor), cpu(nodes), messages]

    # Customers that begin together stay in step, so a window must have whole periods. A lost node makes those longer.
    rate = options.per_minute / 60
    period = 3 / len(nodes) / rate
    seconds = math.ceil(options.seconds / period) * period
    time.sleep(SETTLE)
    before = totals()
    time.sleep(seconds)
    elapsed, workers, servers, messages = (after - earlier for earlier, after in zip(before, totals(), strict=True))
    starts = [each for each in app.starts() if 0 <= each.time - before[0] < seconds]
    jobs = len({(each.customer, each.order) for each in starts})
    if not jobs:
        return "no job has run"
    # The number of an attempt also grows when a waiting job is taken over from a lost node.
    deliveries = sum(each.attempt for each in starts) if len(nodes) == 3 else len(starts)
    return (
        f"{jobs / (options.customers * rate * seconds):.0%} of the rate, excess {excess(starts, rate):.2f}, "
        f"{len({each.customer for each in starts})} customers served; workers {workers / elapsed:.1%} of a core, "
        f"nodes {servers / elapsed:.1%}; per job: {deliveries / jobs:.2f} deliveries, "
        f"workers {1e6 * workers / jobs:.0f} µs, nodes {1e6 * servers / jobs:.0f} µs, {messages / jobs:.1f} messages"
    )


def wait_of_new_customers(app: Application, nodes: list[Any]) -> float:
    """Adds a new customer's job at each node, and returns the longest time until one has started."""
    began = time.time()
    for number, node in enumerate(nodes):
        node.call("ADDJOB", f"sync/new{number}", '{"order": 0}', 1000)

    def times() -> list[float]:
        time.sleep(0.5)
        return [each.time for each in app.starts() if each.customer.startswith("new")]

    wait_for(lambda: len(times()) >= len(nodes), PATIENCE)
    return max(times()) - began


def drain(app: Application, nodes: list[Any], expected: int) -> str:
    def jobs() -> int:
        time.sleep(1)
        return len({(each.customer, each.order) for each in app.starts()})

    nodes[0].call("QCONF", "DEL", "sync/*", "rate")
    with contextlib.suppress(SystemExit):
        wait_for(lambda: jobs() == expected, PATIENCE)
    if missing := expected - jobs():
        raise SystemExit(f"{missing} of {expected} jobs have not run")
    return f"all {expected} jobs have run, {len(app.starts()) - expected} of them twice"


def measure(language: str, installed: packages.Packages, options: argparse.Namespace) -> None:
    def report(label: str, text: str) -> None:
        print(f"{language}, {label}: {text}", flush=True)

    # The backlog outlasts all windows, and half a minute of starts and stops.
    rate = options.per_minute / 60
    jobs = math.ceil((3 if options.faults else 1) * (math.ceil(options.seconds * rate) + SETTLE * rate) + 30 * rate) + 1
    with contextlib.ExitStack() as stack:
        nodes = stack.enter_context(started(*[options.programs] * 3))
        app = Application(installed, Path(stack.enter_context(tempfile.TemporaryDirectory())), nodes)
        nodes[0].call("QCONF", "SET", "sync/*", "rate", f"{options.per_minute}/m")
        app.produce(options.customers, jobs)
        used = max(int(Client(node.port).info()["used_memory"]) for node in nodes)
        report("memory", f"{used / options.customers:.0f} bytes of used_memory for each customer with {jobs} jobs")
        old = stack.enter_context(app.workers(language, options.processes))
        wait_for(app.starts, PATIENCE)
        report("steady", measure_window(app, old.pid, nodes, options))
        report("new customers", f"started within {wait_of_new_customers(app, nodes):.3f} s")
        if not options.faults:
            return
        new = stack.enter_context(app.workers(language, options.processes))
        old.terminate()
        report("after a deploy", measure_window(app, new.pid, nodes, options))
        nodes[0].kill()
        report("with a node killed", measure_window(app, new.pid, nodes[1:], options))
        report("without the limit", drain(app, nodes[1:], options.customers * jobs + len(nodes)))


def add_backlog(nodes: list[Any], queues: list[str], jobs: int, seconds: float) -> None:
    """Spreads the jobs of each queue over all nodes."""
    bodies = [json.dumps({"order": order, "seconds": seconds}) for order in range(jobs)]
    for number, queue in enumerate(queues):
        for first in range(min(jobs, len(nodes))):
            node = nodes[(number + first) % len(nodes)]
            node.call("ADDJOBS", queue, 5000, "BODIES", *bodies[first :: len(nodes)])


def measure_turns(language: str, installed: packages.Packages, options: argparse.Namespace) -> None:
    @contextlib.contextmanager
    def application(slots: int, rate: str) -> Iterator[tuple[Application, list[Any]]]:
        with started(*[options.programs] * 3) as nodes, tempfile.TemporaryDirectory() as folder:
            nodes[0].call("QCONF", "SET", "sync/*", "fair", "yes", "rate", rate)
            yield Application(installed, Path(folder), nodes, slots), nodes

    customers = options.customers or 3
    with application(10, "10/s") as (app, nodes):
        add_backlog(
            nodes, [f"sync/{key}" for key in range(customers)], max(6, 300 // customers), min(1, 100 / customers)
        )
        with app.workers(language, 1):
            wait_for(app.starts, PATIENCE)
            time.sleep(SETTLE)
            began = time.time()
            wait = wait_of_new_customers(app, nodes)
        others = sum(0 <= each.time - began < wait and not each.customer.startswith("new") for each in app.starts())
    result = f"three new ones started within {wait:.2f} s, after {others} other jobs"
    print(f"{language}, beside {customers} customers with a backlog: {result}", flush=True)

    customers = options.customers or 10
    per_minute = max(1, 600 // customers)
    periods = math.ceil(options.seconds * per_minute / 60)
    seconds = periods * 60 / per_minute
    for slots in (10, 1):
        with application(slots, f"{per_minute}/m") as (app, nodes):
            add_backlog(nodes, [f"sync/{key}" for key in range(customers)], periods + per_minute // 2 + 2, 0)
            add_backlog(nodes, ["busy"], math.ceil(slots * (seconds + 30) / 3), 3)
            with app.workers(language, 1):
                wait_for(app.starts, PATIENCE)
                began = time.time() + SETTLE
                time.sleep(SETTLE + seconds)
            runs = Counter(each.customer == "busy" for each in app.starts() if 0 <= each.time - began < seconds)
        share = f"{customers} customers at {per_minute}/m got {runs[False] / (customers * periods):.0%} of their rate"
        print(
            f"{language}, {slots} slots: {share}, the busy task {3 * runs[True] / (slots * seconds):.0%} of the slots",
            flush=True,
        )


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="utils/measure partitions", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--customers", type=int, help="how many have a backlog (50)")
    parser.add_argument("--per-minute", type=int, default=120, help="the rate of each customer (120)")
    parser.add_argument("--seconds", type=float, default=15, help="the length of a window (15)")
    parser.add_argument("--processes", type=int, default=2, help="worker processes (2)")
    parser.add_argument("--language", choices=["python", "node"], action="append", help="by default both")
    parser.add_argument("--faults", action="store_true", help="also deploy, and kill a node")
    parser.add_argument("--turns", action="store_true", help="measure how the customers share busy workers")
    parser.add_argument("--programs", default=RELEASE, help="the folder of disque-server")
    options = parser.parse_args()
    if options.customers is None and not options.turns:
        options.customers = 50
    numbers = (options.customers, options.per_minute, options.seconds, options.processes)
    if any(number is not None and number <= 0 for number in numbers):
        parser.error("the numbers must be positive")
    exit_on_signals()
    installed = packages.install(Path(ROOT, "clients"))
    for language in options.language or ["python", "node"]:
        (measure_turns if options.turns else measure)(language, installed, options)


if __name__ == "__main__":
    main()
