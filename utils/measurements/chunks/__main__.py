"""Measures a task with chunks of 100 beside the same task without, on three nodes, under disque-worker.

One process with ten slots calls a mock API. Each job keeps a result. For a backlog, this reports the CPU time per job
of the worker with its supervisor, after a warm-up. It also reports the rows per call, with a backlog and under a rate.
Needs Linux, a release build, and what `utils/measure incidents` needs to install the packages.
"""

import argparse
import os
import shutil
import statistics
import subprocess
import tempfile
from pathlib import Path
from typing import NamedTuple

from incidents import packages
from incidents.runner import exit_on_signals
from servers import RELEASE, ROOT, started, wait_for

from resp import Client

HERE = Path(__file__).parent
WORKERS = ["threads", "asyncio", "node"]
CHUNK = 100
#: The part of the backlog that a worker uses to warm up.
WARM_UP = 0.25
RATE = 200
PATIENCE = 300


class Result(NamedTuple):
    microseconds: float
    rows_per_call: float


def cpu_time(pid: int) -> float:
    """The seconds that the threads of a process and of its descendants have run."""
    threads = list(Path(f"/proc/{pid}/task").iterdir())
    children = [int(child) for thread in threads for child in (thread / "children").read_text().split()]
    user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK") + sum(map(cpu_time, children))


def run(
    installed: packages.Packages, options: argparse.Namespace, worker: str, chunk: int, jobs: int, rate: int = 0
) -> Result:
    with started(*[options.programs] * 3) as nodes, tempfile.TemporaryDirectory() as name:
        folder, clients = Path(name), [Client(node.port) for node in nodes]
        for file in ("app.py", "app.mjs"):
            shutil.copy(HERE / file, folder)
        (folder / "node_modules").symlink_to(installed.folder / "node_modules")
        (folder / "calls").touch()
        addresses = ",".join(f"127.0.0.1:{node.port}" for node in nodes)
        environment = os.environ | {
            "NODES": addresses,
            "WORKER": worker,
            "CHUNK": str(chunk),
            "CALL_MS": str(options.call_ms),
        }
        nodes[0].call("QCONF", "SET", "index", "rate", f"{rate}/s" if rate else 0)
        subprocess.run([installed.program("python"), "app.py", str(jobs)], cwd=folder, env=environment, check=True)

        def acknowledged() -> int:
            stats = [client.call("INFO", "commandstats").partition(b"cmdstat_ackjob:calls=")[2] for client in clients]
            return sum(int(each.partition(b",")[0] or 0) for each in stats)

        python = [str(installed.program("disque-worker")), "app"]
        words = ["node_modules/.bin/disque-worker", "app.mjs"] if worker == "node" else python
        with subprocess.Popen(words, cwd=folder, env=environment, stderr=subprocess.DEVNULL) as supervisor:
            try:
                wait_for(lambda: acknowledged() >= WARM_UP * jobs, PATIENCE)
                before, measured = cpu_time(supervisor.pid), jobs - acknowledged()
                wait_for(lambda: acknowledged() >= jobs, PATIENCE)
                seconds = cpu_time(supervisor.pid) - before
            finally:
                supervisor.terminate()
        return Result(1e6 * seconds / measured, jobs / (len((folder / "calls").read_text().split()) or jobs))


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="utils/measure chunks", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument(
        "--jobs", type=int, default=4000, help="the backlog without chunks; with them, ten times as many (4000)"
    )
    parser.add_argument("--call-ms", type=float, default=20, help="how long a call of the API takes (20)")
    parser.add_argument("--worker", choices=WORKERS, action="append", help="by default all")
    parser.add_argument("--programs", default=RELEASE, help="the folder of disque-server")
    options = parser.parse_args()
    if options.rounds < 1 or options.jobs < 1000 or options.call_ms < 0:
        parser.error("it needs a round, 1,000 jobs, and a time that is not negative")
    exit_on_signals()
    installed = packages.install(Path(ROOT, "clients"))
    print(f"medians    CPU µs per job: single  chunks  ratio   rows per call: backlog {RATE:>5}/s")
    for worker in options.worker or WORKERS:
        rounds = []
        for _ in range(options.rounds):
            single = run(installed, options, worker, 0, options.jobs).microseconds
            chunked = run(installed, options, worker, CHUNK, 10 * options.jobs)
            limited = run(installed, options, worker, CHUNK, 4 * RATE, RATE)
            rounds.append(
                [
                    single,
                    chunked.microseconds,
                    chunked.microseconds / single,
                    chunked.rows_per_call,
                    limited.rows_per_call,
                ]
            )
        single, each, ratio, backlog, rate = map(statistics.median, zip(*rounds, strict=True))
        print(f"{worker:<8} {single:>24.0f} {each:>7.0f} {ratio:>6.2f} {backlog:>24.1f} {rate:>7.1f}", flush=True)


if __name__ == "__main__":
    main()
