"""Measures ADDJOB at a healthy node of three, while a peer is stopped and runs for 30 ms in turn.

A producer adds a job 50 ms after each reply. The median is that of the last third of the 15 seconds. The last column
says whether `disque --cluster check` then names the peer as lagging.
"""

import argparse
import contextlib
import signal
import statistics
import subprocess
import threading
import time
from collections.abc import Iterator

import servers

from resp import Client

STALLS = (0.1, 0.2, 0.4, 0.8, 1.5, 3.0)
RUN_TIME = 0.03
PAUSE = 0.05


@contextlib.contextmanager
def throttled(process: subprocess.Popen[bytes], stall: float) -> Iterator[None]:
    is_over = threading.Event()

    def throttle() -> None:
        while not is_over.wait(RUN_TIME):
            process.send_signal(signal.SIGSTOP)
            is_over.wait(stall)
            process.send_signal(signal.SIGCONT)

    thread = threading.Thread(target=throttle)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()


def add_jobs(client: Client, seconds: float) -> list[float]:
    """Returns the duration of each add."""
    durations, end = [], time.monotonic() + seconds
    while (began := time.monotonic()) < end:
        client.call("ADDJOB", "q", "x", 0)
        durations.append(time.monotonic() - began)
        time.sleep(PAUSE)
    return durations


def measure(programs: str, stall: float) -> str:
    with servers.started(*[programs] * 3) as nodes, contextlib.closing(Client(nodes[0].port)) as client:
        calm = statistics.median(add_jobs(client, 2))
        with throttled(nodes[2].process, stall):
            early, late = add_jobs(client, 10), add_jobs(client, 5)
        check = [f"{programs}/disque", "--cluster", "check", f"127.0.0.1:{nodes[0].port}"]
        lines = subprocess.run(check, capture_output=True, text=True, check=False).stdout.splitlines()
        is_named = any("lagging" in line and f":{nodes[2].port}" in line for line in lines)
    return f"{statistics.median(late) / calm:.1f} | {sum(early + late):.1f} | {'yes' if is_named else 'no'}"


def main() -> None:
    parser = argparse.ArgumentParser("utils/measure throttling", description=__doc__)
    parser.add_argument("--bin", nargs="+", default=["target/release"], help="the folders of the programs to compare")
    folders = parser.parse_args().bin
    print("| Stall, s | Programs | Median, relative to calm | Total wait, s | Named |\n| --: | --- | --: | --: | --- |")
    for stall in STALLS:
        for programs in folders:
            print(f"| {stall} | {programs} | {measure(programs, stall)} |", flush=True)


main()
