"""Measures the outbox beside Procrastinate and pg-boss, which keep their jobs in the same PostgreSQL.

disque has three nodes with an AOF. Each worker is one process that runs ten empty tasks at a time. pg-boss has ten
pollers at its shortest interval, which fetch 200 jobs each. Everything else has its defaults.

  added ms       what one enqueue adds to a transaction with one INSERT; the kinds of transaction take turns
  start ms       from a commit to the start of its task, at an idle worker
  tasks/s        a new worker runs a backlog, which for disque includes sending it
  sent/s         `flush` sends a backlog
  group sent/s   `flush` sends a backlog of one group
  takeover s     from the kill of a sender with the lock until a worker has sent a row

Each figure is the median of the rounds, with their range. Needs PostgreSQL, Node.js and a release build.
"""

import argparse
import contextlib
import json
import os
import shutil
import signal
import statistics
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import postgres
import servers
from incidents import packages
from incidents.runner import exit_on_signals

PYTHON_PACKAGES = ["procrastinate==3.12.0", "SQLAlchemy==2.1.11", "psycopg[binary]==3.3.11"]
NODE_PACKAGES = ["pg-boss@12.45.0", "pg@8.23.1"]
PEERS = {"Python": "Procrastinate", "Node.js": "pg-boss"}
#: With their decimal places.
COLUMNS = {"added ms": 2, "start ms": 0, "tasks/s": 0, "sent/s": 0, "group sent/s": 0, "takeover s": 1}
TRANSACTIONS = 500
SINGLE_TASKS = 40
PATIENCE = 300


class Application:
    """Runs shop.py or shop.cjs, whose arguments are an action, `outbox` or `peer`, and a count."""

    def __init__(self, command: list[str], database: postgres.Postgres, nodes: list[Any], folder: Path) -> None:
        self._command, self._database, self._nodes = command, database, nodes
        self._url, self._log = database.new_database(), folder / "starts"
        addresses = ",".join(f"127.0.0.1:{node.port}" for node in nodes)
        self._environment = os.environ | {"DATABASE_URL": self._url, "NODES": addresses}
        self.sql("CREATE TABLE orders (id serial PRIMARY KEY)")
        self.run("migrate")

    def sql(self, text: str) -> str:
        return self._database.run("psql", "--no-psqlrc", "--tuples-only", "--command", text, self._url).strip()

    def run(self, action: str, queue: str = "outbox", count: int = 0) -> Any:
        words = [*self._command, action, queue, str(count)]
        return json.loads(subprocess.check_output(words, env=self._environment, timeout=PATIENCE))

    @contextlib.contextmanager
    def working(self, queue: str) -> Iterator[None]:
        with self._log.open("w") as log:
            worker = subprocess.Popen([*self._command, "work", queue, "0"], env=self._environment, stdout=log)
        try:
            self.starts(0)
            yield
        finally:
            worker.kill()
            worker.wait()

    def starts(self, count: int) -> dict[int, float]:
        """Waits for so many tasks, and returns when each has started. Number -1 is the worker itself."""
        servers.wait_for(lambda: self._log.read_text().count("\n") > count, PATIENCE)
        return dict(map(json.loads, self._log.read_text().splitlines()[: count + 1]))

    def measure_worker(self, queue: str, backlog: int) -> dict[str, float]:
        self.run("fill", queue, backlog)
        with self.working(queue):
            starts = self.starts(backlog)
            rate = backlog / (max(starts.values()) - starts[-1])
            commits = self.run("trickle", queue, SINGLE_TASKS)
            starts = self.starts(backlog + SINGLE_TASKS)
            servers.wait_for(lambda: not self.sql("SELECT 1 FROM disque_outbox"))
        return {"tasks/s": rate, "start ms": 1000 * statistics.median(starts[n] - at for n, at in enumerate(commits))}

    def measure_sender(self, backlog: int) -> dict[str, float]:
        figures = {"takeover s": self._takeover()}
        for column, action in (("sent/s", "fill"), ("group sent/s", "fill-group")):
            self.run(action, "outbox", backlog)
            figures[column] = backlog / self.run("flush")
            if self.sql("SELECT 1 FROM disque_outbox"):
                raise SystemExit("measure outbox: flush has left rows")
        return figures

    def _takeover(self) -> float:
        self.run("fill", "outbox", 1)
        for node in self._nodes:  # The sender keeps its lock while it waits for them.
            node.process.send_signal(signal.SIGSTOP)
        with self.working("outbox"):
            servers.wait_for(lambda: self.sql("SELECT 1 FROM disque_outbox WHERE id = -1"))
        killed_at = time.monotonic()
        for node in self._nodes:
            node.process.send_signal(signal.SIGCONT)
        with self.working("outbox"):
            servers.wait_for(lambda: not self.sql("SELECT 1 FROM disque_outbox"))
            return time.monotonic() - killed_at


def install() -> dict[str, list[str]]:
    """Returns the command of each language's program."""
    installed, here = packages.install(Path(servers.ROOT, "clients")), Path(__file__).parent
    pip = [str(installed.program("pip")), "install", "--quiet", "--disable-pip-version-check", *PYTHON_PACKAGES]
    for words in (pip, ["npm", "install", "--silent", "--install-links", *NODE_PACKAGES]):
        subprocess.run(words, cwd=installed.folder, check=True)
    return {
        "Python": [str(installed.program("python")), "-m", "outbox.shop"],
        "Node.js": ["node", str(shutil.copy(here / "shop.cjs", installed.folder))],
    }


def run_round(application: Application, backlog: int) -> dict[str, dict[str, float]]:
    figures = {queue: application.measure_worker(queue, backlog) for queue in ("outbox", "peer")}
    figures["outbox"] |= application.measure_sender(backlog)
    times = application.run("time", count=TRANSACTIONS)
    for queue, row in figures.items():
        row["added ms"] = 1000 * (statistics.median(times[queue]) - statistics.median(times["none"]))
    return figures


def print_table(rows: dict[str, list[dict[str, float]]]) -> None:
    def spread(rounds: list[dict[str, float]], column: str) -> str:
        values, style = [each[column] for each in rounds if column in each], f",.{COLUMNS[column]}f"
        return f"{statistics.median(values):{style}} ({min(values):{style}}-{max(values):{style}})" if values else ""

    print("|", " | ".join(["", *COLUMNS]), "|")
    print("| --- |" + " --: |" * len(COLUMNS))
    for name, rounds in rows.items():
        print("|", " | ".join([name, *(spread(rounds, column) for column in COLUMNS)]), "|")


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="utils/measure outbox", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add, programs = parser.add_argument, os.environ.get("DISQUE_BIN", servers.RELEASE)
    add("--rounds", type=int, default=3, help="[3]")
    add("--backlog", type=int, default=3000, help="tasks [3000]")
    add("--bin", default=programs, metavar="DIR", help="that of disque-server [DISQUE_BIN, or the release build]")
    options = parser.parse_args()
    if min(options.rounds, options.backlog) < 1:
        parser.error("--rounds and --backlog must be at least 1")
    if not Path(options.bin, "disque-server").exists():
        parser.error(f"{options.bin} has no disque-server")
    exit_on_signals()
    commands, rows = install(), defaultdict(list)
    with postgres.started() as database, tempfile.TemporaryDirectory() as folder:
        print(database.run("postgres", "--version").strip(), *PYTHON_PACKAGES, *NODE_PACKAGES, sep=", ")
        # Rounds are interleaved, so that other load on the machine affects all rows alike.
        for language in [*PEERS] * options.rounds:
            with servers.started(*[options.bin] * 3, options=["--appendonly", "yes"]) as nodes:
                figures = run_round(Application(commands[language], database, nodes, Path(folder)), options.backlog)
            rows[f"disque, {language}"].append(figures["outbox"])
            rows[PEERS[language]].append(figures["peer"])
    print_table(rows)


if __name__ == "__main__":
    main()
