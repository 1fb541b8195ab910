"""The record of every add and every finished handler, from which a drill's counts and times are computed.

All processes of a drill append JSON lines to one file. Times are from the machine's monotonic clock. A job's name is
its kind and a number, such as `keyed-17`.
"""

import json
import os
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

# The environment variable that gives a program the folder of its drill.
FOLDER_VARIABLE = "DRILL_FOLDER"
LEDGER_FILE = "ledger.jsonl"
# The Rust worker is that of the fault matrix (tests/clients/faults/README.md). It takes "NAME ok" from this queue.
RUST_QUEUE = "first"


@dataclass(frozen=True)
class Add:
    name: str
    began: float
    seconds: float
    # None if the client library chose the node.
    port: int | None
    # None if the job was confirmed.
    error: str | None


def kind_of(name: str) -> str:
    return name.rpartition("-")[0]


def body_of(name: str) -> str:
    return f"{name} ok" if kind_of(name) == RUST_QUEUE else json.dumps({"name": name})


def name_in(body: bytes) -> str:
    name: str = json.loads(body)["name"] if body.startswith(b"{") else body.decode().partition(" ")[0]
    return name


def drill_folder() -> Path:
    return Path(os.environ[FOLDER_VARIABLE])


class Recorder:
    """Appends to the ledger. Each entry is a single write, so entries of different processes never mix."""

    def __init__(self, folder: Path) -> None:
        # Only the drill creates the file. A child of a killed supervisor may still start while the folder is removed.
        self._descriptor = os.open(folder / LEDGER_FILE, os.O_WRONLY | os.O_APPEND)

    def add(self, name: str, began: float, port: int | None = None, error: str | None = None) -> None:
        """Records the reply, which has just arrived, to an add that was sent at the time `began`."""
        self._write(event="add", name=name, began=began, seconds=time.monotonic() - began, port=port, error=error)

    def run(self, name: str) -> None:
        """Records that a handler has done a job's work."""
        self._write(event="run", name=name, at=time.monotonic())

    def _write(self, **entry: object) -> None:
        os.write(self._descriptor, json.dumps(entry).encode() + b"\n")


class Ledger:
    """The entries that were in the file at the last `refresh`."""

    def __init__(self, folder: Path) -> None:
        self.adds: list[Add] = []
        self.run_counts: Counter[str] = Counter()
        self.run_times: dict[str, list[float]] = {}
        self.predecessors: dict[str, str] = {}
        self._expected: set[str] = set()
        self._path = folder / LEDGER_FILE
        self._offset = 0

    def refresh(self) -> None:
        with self._path.open("rb") as file:
            file.seek(self._offset)
            complete, newline, _ = file.read().rpartition(b"\n")
        self._offset += len(complete) + len(newline)
        for entry in map(json.loads, complete.splitlines()):
            if entry.pop("event") == "run":
                self.run_counts[entry["name"]] += 1
                self.run_times.setdefault(kind_of(entry["name"]), []).append(entry["at"])
            else:
                self.adds.append(Add(**entry))
                if entry["error"] is None:
                    self._expected.add(entry["name"])

    def expect_successor(self, name: str, predecessor: str) -> None:
        """Requires a job to run that is added when another one is acknowledged."""
        self._expected.add(name)
        self.predecessors[name] = predecessor

    def confirmed(self, kind: str) -> list[str]:
        self.refresh()
        return [add.name for add in self.adds if add.error is None and kind_of(add.name) == kind]

    def missing(self, kind: str | None = None) -> set[str]:
        """Returns the jobs that must run and have not yet."""
        self.refresh()
        names = self._expected - self.run_counts.keys()
        return names if kind is None else {name for name in names if kind_of(name) == kind}

    def job_count(self) -> int:
        return len(self._expected)

    def duplicates(self) -> Counter[str]:
        """Counts, for each kind, the runs of jobs that had run before."""
        return Counter(kind_of(name) for name, count in self.run_counts.items() for _ in range(count - 1))
