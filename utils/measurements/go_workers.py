"""Compares the Go package with asynq on Valkey: empty tasks per second, and the client's CPU time per task.

`workers` runs this with the program in the folder asynq. One producer enqueues the tasks one by one, and then one
worker runs them. Neither server writes to disk.
"""

import argparse
import contextlib
import statistics
import subprocess
import tempfile

import servers

from resp import Client, ServerError


def is_listening(port: int) -> bool:
    try:
        with contextlib.closing(Client(port)) as client:
            return bool(client.call("PING") == b"PONG")
    except OSError, ServerError:
        return False


def measure(server: list[str], library: str, options: argparse.Namespace) -> list[float]:
    """Return the tasks per second and the microseconds per task, of the producer and then of the worker."""
    port, figures = servers.free_port(), []
    command = [*server, "--port", str(port), "--bind", "127.0.0.1"]
    with (
        tempfile.TemporaryDirectory() as folder,
        subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process,
    ):
        try:
            servers.wait_for(lambda: is_listening(port))
            for role in ("produce", "work"):
                words = [library, role, f"127.0.0.1:{port}", str(options.tasks), str(options.concurrency)]
                seconds, cpu = map(float, subprocess.check_output([options.program, *words], timeout=600).split())
                figures += [options.tasks / seconds, cpu / options.tasks * 1e6]
        finally:
            process.kill()
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("program", "server", "valkey"):
        parser.add_argument(name)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--tasks", type=int, default=20_000)
    parser.add_argument("--concurrency", type=int, default=10)
    options = parser.parse_args()
    commands = {"disque": [options.server], "asynq": [options.valkey, "--save", "", "--appendonly", "no"]}
    results: dict[str, list[list[float]]] = {library: [] for library in commands}
    for _ in range(options.rounds):
        for library, command in commands.items():
            results[library].append(measure(command, library, options))
    print(f"{'Go, medians':<12}", *(f"{title:>16}" for title in ("enqueues/s", "CPU µs each", "jobs/s", "CPU µs each")))
    for library, rounds in results.items():
        print(f"{library:<12}", *(f"{statistics.median(column):>16,.0f}" for column in zip(*rounds, strict=True)))


if __name__ == "__main__":
    main()
