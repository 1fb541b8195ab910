"""Measures the resident memory of a finished task, beside an expiring string with the same fields in Valkey.

Each task is added as the packages add it, with a generated key, and ends with a result of 14 bytes. In an application,
the key's window is a sixtieth of the hour for which the outcome stays. Here the window lasts one second, and the tasks
arrive over a minute.

Needs Linux and a release build. Without valkey-server, micromamba installs it from conda-forge.
"""

import argparse
import contextlib
import os
import secrets
import time
from collections.abc import Callable
from pathlib import Path

import servers
from peer_servers import find_valkey, running

from resp import Client

QUEUE = "send_mail"
BODY = "x" * 100
RESULT = '{"sent": true}'
KEEP_SECONDS = 3600
SECONDS = 60
BATCH = 200


def resident_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def growth(pid: int, run_batch: Callable[[], object], tasks: int, seconds: int) -> float:
    """Returns the resident bytes per task."""
    run_batch()
    before, began, batches = resident_bytes(pid), time.monotonic(), tasks // BATCH
    for number in range(batches):
        time.sleep(max(0, began + seconds * number / batches - time.monotonic()))
        run_batch()
    return (resident_bytes(pid) - before) / (batches * BATCH)


def run_tasks(client: Client) -> None:
    options = ("KEEP", KEEP_SECONDS, "MAXDELIVERIES", 5, "WINDOW", 1)
    keys = [f"disque-resend:{secrets.token_urlsafe(12)}" for _ in range(BATCH)]
    ids = client.pipeline(("ADDJOB", QUEUE, BODY, 0, "DEDUP", key, *options) for key in keys)
    client.call("GETJOB", "COUNT", BATCH, "FROM", QUEUE)
    client.pipeline(("ACKJOB", job, "RESULT", RESULT) for job in ids)


def set_strings(client: Client) -> None:
    """Stores the job's ID, how and when it has ended, its queue and its result."""
    value = f"acked {time.time_ns() // 1_000_000} {QUEUE} {RESULT}"
    client.pipeline(("SET", f"D-{secrets.token_hex(19)}", value, "EX", KEEP_SECONDS) for _ in range(BATCH))


def measure_disque(programs: str, tasks: int) -> tuple[float, float]:
    """Returns the resident bytes per task, and those that count against `maxmemory`."""
    with servers.started(programs) as [node], contextlib.closing(Client(node.port)) as client:
        resident = growth(node.process.pid, lambda: run_tasks(client), tasks, SECONDS)
        return resident, int(client.info()["used_memory"]) / tasks


def measure_valkey(tasks: int) -> float:
    port = servers.free_port()
    command = [find_valkey(), "--save", "", "--port", str(port), "--bind", "127.0.0.1"]
    with running(command, b"eady to accept") as server, contextlib.closing(Client(port)) as client:
        return growth(server.pid, lambda: set_strings(client), tasks, 0)


def main() -> None:
    parser = argparse.ArgumentParser(
        "utils/measure outcomes", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--bin", nargs="+", default=[servers.RELEASE], help="the folders of the programs to compare")
    parser.add_argument("--tasks", type=int, default=500_000, help="[500000]")
    options = parser.parse_args()
    if options.tasks < BATCH:
        parser.error(f"--tasks must be at least {BATCH}")
    valkey = measure_valkey(options.tasks)
    print(f"| Programs | Resident bytes | Relative to Valkey's {valkey:.0f} | Counted |\n| --- | --: | --: | --: |")
    for programs in options.bin:
        resident, counted = measure_disque(programs, options.tasks)
        print(f"| {programs} | {resident:.0f} | {resident / valkey:.2f} | {counted:.0f} |", flush=True)


if __name__ == "__main__":
    main()
