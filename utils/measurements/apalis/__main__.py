"""Compares typed tasks in Rust with apalis on Valkey: empty tasks per second, and CPU time per task.

One producer enqueues the tasks one by one, and then one worker runs them. Neither server writes to disk. Without
valkey-server, micromamba installs it from conda-forge. Needs Linux.
"""

import argparse
import contextlib
import os
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import servers

HERE = Path(__file__).resolve().parent
TARGET = Path(servers.RELEASE).parent.resolve() / "apalis"
Process = subprocess.Popen[bytes]


def build(profile: str) -> Path:
    command = ["cargo", "build", "--quiet", "--profile", profile, "--target-dir", str(TARGET)]
    subprocess.run(command, cwd=HERE, check=True)
    return TARGET / ("debug" if profile in ("dev", "test") else profile) / "empty-tasks"


def find_valkey() -> str:
    installed = TARGET / "valkey/bin/valkey-server"
    if not shutil.which("valkey-server") and not installed.exists():
        command = ["micromamba", "create", "--quiet", "--yes", "--prefix", str(TARGET / "valkey")]
        subprocess.run([*command, "-c", "conda-forge", "valkey-server"], check=True)
    return shutil.which("valkey-server") or str(installed)


@contextlib.contextmanager
def running(command: list[str], awaited: bytes) -> Iterator[Process]:
    """Start a program, wait until it prints this text, and kill it afterwards."""
    with (
        tempfile.TemporaryDirectory() as folder,
        subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process,
    ):
        try:
            if not any(awaited in line for line in process.stdout or ()):
                raise SystemExit(f"{' '.join(command)} has ended")
            yield process
        finally:
            process.kill()


def cpu_time(process: Process) -> float:
    """The seconds that all threads of a process have run, including those that have ended."""
    # This is the ID of Linux's CPU-time clock of that process, which clock_getcpuclockid would return.
    return time.clock_gettime((~process.pid << 3) | 2)


def measure(server: Process, command: list[str], tasks: int) -> tuple[float, float, float]:
    """Return the tasks per second, and the microseconds per task of the program and of the server."""
    began, server_before = time.monotonic(), cpu_time(server)
    with running(command, b"done") as program:
        seconds = time.monotonic() - began
        return tasks / seconds, cpu_time(program) / tasks * 1e6, (cpu_time(server) - server_before) / tasks * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(prog="utils/measure apalis", description=__doc__)
    parser.add_argument("--bin", default=servers.RELEASE, help="the folder of disque-server")
    parser.add_argument("--profile", default="release", help="cargo's profile for the producers and workers")
    parser.add_argument("--rounds", type=int, default=3)
    # With 20,000 waiting tasks, a Lua script of apalis-redis 1.0.0 fails with "too many results to unpack".
    parser.add_argument("--tasks", type=int, default=5_000)
    parser.add_argument("--concurrency", type=int, default=50)
    options = parser.parse_args()
    program = build(options.profile)
    commands = {
        "disque": [os.path.abspath(f"{options.bin}/disque-server")],
        "apalis": [find_valkey(), "--save", "", "--appendonly", "no"],
    }
    results: dict[tuple[str, str], list[tuple[float, float, float]]] = {}
    for _ in range(options.rounds):
        for library, command in commands.items():
            port = str(servers.free_port())
            with running([*command, "--port", port, "--bind", "127.0.0.1"], b"eady to accept") as server:
                for role in ("produce", "work"):
                    words = [str(program), library, role, port, str(options.tasks), str(options.concurrency)]
                    results.setdefault((role, library), []).append(measure(server, words, options.tasks))
    print(f"{'medians':<18} {'tasks per second':>17} {'client, µs':>11} {'server, µs':>11}")
    for (role, library), rounds in sorted(results.items()):
        rate, client_cpu, server_cpu = (statistics.median(column) for column in zip(*rounds, strict=True))
        print(f"{f'{role}, {library}':<18} {rate:>17,.0f} {client_cpu:>11.1f} {server_cpu:>11.1f}")


if __name__ == "__main__":
    main()
