"""Measures how long urgent jobs wait for busy workers, on one node and on three.

Two workers run one job at a time, from the queues `high` and `default`. In the cluster they use two nodes, each with a
backlog in `default`, and the urgent jobs are added at the third. Celery and Laravel prefer `high`; the tasks of the
Python worker take turns. The table shows the mean and the longest time from an add to the job's start.

Needs a release build, and what `utils/measure laravel` needs.
"""

import argparse
import contextlib
import json
import math
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

import servers
from incidents.runner import exit_on_signals
from laravel.__main__ import Application

HERE = Path(__file__).parent
#: The time between two urgent jobs, in lengths of a job. It is not round, so they meet the workers in every phase.
SPACING = 1.37
#: Seconds after the last add. An urgent job that has not started by then counts as undelivered.
PATIENCE = 20
DISPATCH = """
    for ($n = 0; $n < {count}; $n++) {{
        Job::dispatch((string) microtime(true), {seconds})->onQueue('{queue}');
        usleep((int) ({pause} * 1e6));
    }}
    return 0
"""


class Adds(NamedTuple):
    """So many jobs of this length, with a pause after each add. Each job's name is the time of its add."""

    queue: str
    count_of_jobs: int
    seconds: float
    pause: float


class Framework(NamedTuple):
    folder: Path
    worker: list[str]
    #: Returns the command that adds jobs, and its input.
    producer: Callable[[Adds], tuple[list[str], str]]


def install(folder: Path) -> dict[str, Framework]:
    for name in ("python_app.py", "celery_app.py"):
        shutil.copy(HERE / name, folder)
    ignored = shutil.ignore_patterns("build", "*.egg-info", ".venv")
    package = shutil.copytree(Path(servers.ROOT) / "clients/python", folder / "package", ignore=ignored)
    subprocess.run([sys.executable, "-m", "venv", folder / "venv"], check=True)
    pip = [str(folder / "venv/bin/pip"), "install", "--quiet", "--disable-pip-version-check"]
    subprocess.run([*pip, f"{package}[celery]"], check=True)

    def script(name: str) -> Callable[[Adds], tuple[list[str], str]]:
        return lambda adds: (["venv/bin/python", name, *map(str, adds)], "")

    def dispatch(adds: Adds) -> tuple[list[str], str]:
        code = DISPATCH.format(count=adds.count_of_jobs, **adds._asdict())
        return ["php", "producer.php"], json.dumps(code) + "\n"

    python = "venv/bin/disque-worker python_app --processes 1 --threads 1"
    celery = "venv/bin/celery -A celery_app worker -Q high,default --concurrency 1 --without-mingle --without-gossip"
    laravel = "php artisan queue:work --queue=high,default"
    return {
        "Python worker": Framework(folder, python.split(), script("python_app.py")),
        "Celery": Framework(folder, celery.split(), script("celery_app.py")),
        "Laravel": Framework(Application(folder).path, laravel.split(), dispatch),
    }


class Deployment:
    """The processes of one framework, which record their runs in one file."""

    def __init__(self, framework: Framework, state: Path) -> None:
        self._framework, self._state = framework, state
        (state / "runs").touch()

    def _environment(self, port: int) -> dict[str, str]:
        url = f"disque://127.0.0.1:{port}"
        return os.environ | {"DISQUE_URL": url, "QUEUE_CONNECTION": "disque", "APP_STATE": str(self._state)}

    def add(self, port: int, adds: Adds) -> None:
        words, text = self._framework.producer(adds)
        folder, environment = self._framework.folder, self._environment(port)
        subprocess.run(words, cwd=folder, env=environment, input=text.encode(), stdout=subprocess.DEVNULL, check=True)

    @contextlib.contextmanager
    def worker(self, port: int) -> Iterator[None]:
        folder, words, quiet = self._framework.folder, self._framework.worker, subprocess.DEVNULL
        with subprocess.Popen(words, cwd=folder, env=self._environment(port), stdout=quiet, stderr=quiet) as process:
            try:
                yield
            finally:
                process.terminate()

    def waits(self, queue: str) -> list[float]:
        runs = map(json.loads, (self._state / "runs").read_text().split("\n")[:-1])
        return [run["at"] - float(run["name"]) for run in runs if run["queue"] == queue]


def measure(framework: Framework, programs: list[str], urgent: Adds) -> str:
    with contextlib.ExitStack() as stack:
        deployment = Deployment(framework, Path(stack.enter_context(tempfile.TemporaryDirectory())))
        *worker_ports, producer_port = ([node.port for node in stack.enter_context(servers.started(*programs))] * 3)[:3]
        backlog = math.ceil((urgent.count_of_jobs * urgent.pause + 2 * PATIENCE) / urgent.seconds)
        for port in worker_ports:
            deployment.add(port, Adds("default", backlog, urgent.seconds, 0))
        for port in worker_ports:
            stack.enter_context(deployment.worker(port))
        # The workers are busy for two seconds, or for two jobs, before the first urgent job.
        servers.wait_for(lambda: len(deployment.waits("default")) >= 2 * max(2, 2 / urgent.seconds))
        deployment.add(producer_port, urgent)
        deadline = time.monotonic() + PATIENCE
        while len(waits := deployment.waits("high")) < urgent.count_of_jobs and time.monotonic() < deadline:
            time.sleep(0.1)
    undelivered = urgent.count_of_jobs - len(waits)
    figures = [f"{statistics.mean(waits):.3f} / {max(waits):.3f}"] if waits else []
    return ", ".join(figures + [f"{undelivered} undelivered"] * (undelivered > 0))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bin", type=Path, default=Path(servers.RELEASE), help="the folder with disque-server")
    parser.add_argument("--jobs", type=int, default=12, help="urgent jobs of 3 s; those of 50 ms are ten times as many")
    options = parser.parse_args()
    if options.jobs < 1:
        parser.error("--jobs must be positive")
    exit_on_signals()
    programs, row = str(options.bin.resolve()), "{:16}{:>8}{:>32}{:>32}".format
    with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor() as pool:
        frameworks = install(Path(folder))
        print(row("", "job, s", "one node, mean / longest s", "three nodes"), flush=True)
        for name, framework in frameworks.items():
            for seconds, jobs in ((0.05, 10 * options.jobs), (3, options.jobs)):
                urgent = Adds("high", jobs, seconds, SPACING * seconds)
                runs = [pool.submit(measure, framework, [programs] * nodes, urgent) for nodes in (1, 3)]
                print(row(name, seconds, *(run.result() for run in runs)), flush=True)


if __name__ == "__main__":
    main()
