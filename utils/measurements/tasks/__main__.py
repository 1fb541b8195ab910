"""Measures what a typed task costs three nodes, beside NATS JetStream with three replicas and its file store.

The load is what applications send: no pipelining, a steady rate, and workers at other nodes than the producer. On
disque a task is ADDJOB with KEEP and MAXDELIVERIES, a blocking GETJOB, and ACKJOB with TOKEN and RESULT. On NATS it is
a publish at the stream's leader, a pull and an acknowledgement; NATS stores no result.

The costs are per task and for the three nodes together: the median of the rounds, and their range. A wake-up is a
voluntary context switch.

With --instructions, it instead counts the instructions of a pipelined task with valgrind, and leaves a profile of each
node for callgrind_annotate. With --sparse, it counts the bus messages of a plain job whose Node.js worker waits for 20
tasks at another node.

Needs Linux, a release build, nats-server (NATS_SERVER chooses another program), and what `utils/measure incidents`
needs to install the packages. Counting system calls needs perf and the right to use tracepoints, as root has.
"""

import argparse
import contextlib
import http.client
import json
import math
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from incidents import packages
from incidents.disque_run import DisqueRun
from incidents.nats_run import NatsRun
from incidents.node import HOST, REQUEST_ERRORS, DisqueNode
from incidents.processes import DrillError
from incidents.result import Result
from incidents.run import Run, Settings
from incidents.runner import PORTS_PER_DRILL, exit_on_signals
from servers import RELEASE, ROOT, cpu, free_port

from . import instructions, sparse

NATS_SERVER = os.environ.get("NATS_SERVER", "nats-server")
SERVERS = {"disque": "disque, AOF", "disque-memory": "disque, no AOF", "nats": "NATS, files"}
COLUMNS = {"system calls": ".1f", "wake-ups": ".1f", "bus messages": ".1f", "CPU ms": ".2f", "tasks per second": ".0f"}
QUEUE = "plain"
WARM_UP_SECONDS = 2
SYSTEM_CALL_EVENT = "raw_syscalls:sys_enter"

# Returns the number of messages that the nodes have sent to each other.
CountMessages = Callable[[], int]


def start_disque(run: DisqueRun, rate: int, appendonly: str) -> CountMessages:
    run.start_cluster("--appendonly", appendonly)
    for node in run.nodes[1:]:
        threading.Thread(target=work, args=(run, node), daemon=True).start()
    run.launch(run.python_program("producer", "--rate", rate, "--nodes", run.nodes[0].address, "--queues", QUEUE))
    return lambda: sum(node.number("cluster_stats_messages_sent") for node in run.nodes)


def work(run: DisqueRun, node: DisqueNode) -> None:
    """Runs tasks until the node is gone."""
    with contextlib.suppress(*REQUEST_ERRORS), node.connect() as client:
        while True:
            for _, job_id, body, *_, token in client.call("GETJOB", "TIMEOUT", 5000, "WITHTOKEN", "FROM", QUEUE) or []:
                client.call("ACKJOB", job_id, "TOKEN", token, "RESULT", '{"sent": true}')
                run.recorder.run(json.loads(body)["name"])


def start_nats(run: NatsRun, rate: int) -> CountMessages:
    http_ports = run.start_cluster()
    first, *others = run.client_ports
    run.complete(run.python_program("nats_client", "prepare", "--ports", *run.client_ports))
    run.launch(run.python_program("nats_client", "work", "--ports", *others))
    run.launch(run.python_program("nats_client", "produce", "--rate", rate, "--ports", first, "--kinds", QUEUE))

    def sent_by(port: int) -> int:
        with contextlib.closing(http.client.HTTPConnection(HOST, port, timeout=30)) as connection:
            connection.request("GET", "/routez")
            return sum(route["out_msgs"] for route in json.load(connection.getresponse())["routes"])

    return lambda: sum(map(sent_by, http_ports))


def wake_ups(pids: list[int]) -> int:
    statuses = [path.read_text() for pid in pids for path in Path(f"/proc/{pid}/task").glob("*/status")]
    return sum(int(status.partition("\nvoluntary_ctxt_switches:")[2].split()[0]) for status in statuses)


def can_count_system_calls() -> bool:
    words = ["perf", "stat", "--event", SYSTEM_CALL_EVENT, "true"]
    return bool(shutil.which("perf")) and subprocess.run(words, capture_output=True).returncode == 0


def system_calls_per_second(pids: list[int], seconds: int) -> float:
    words = ["perf", "stat", "--field-separator", ",", "--event", SYSTEM_CALL_EVENT, "--pid", ",".join(map(str, pids))]
    finished = subprocess.run([*words, "sleep", str(seconds)], capture_output=True, text=True, check=True)
    [line] = [line for line in finished.stderr.splitlines() if SYSTEM_CALL_EVENT in line]
    return int(line.partition(",")[0]) / seconds


def measure(run: Run[Any], count_messages: CountMessages, seconds: int, has_perf: bool) -> list[float]:
    """Returns the figures of COLUMNS."""
    pids = [node.process.pid for node in run.nodes]

    def finished_tasks() -> int:
        run.ledger.refresh()
        return len(run.ledger.run_counts)

    def totals() -> list[float]:
        return [time.monotonic(), finished_tasks(), wake_ups(pids), count_messages(), 1000 * cpu(run.nodes)]

    run.require(finished_tasks, "the first task")
    run.sleep(WARM_UP_SECONDS)
    before = totals()
    run.sleep(seconds)
    elapsed, tasks, *costs = (after - earlier for earlier, after in zip(before, totals(), strict=True))
    system_calls = math.nan
    if has_perf:
        # Counting makes each system call dearer, so it gets a period of its own.
        began, tasks_before = time.monotonic(), finished_tasks()
        calls_per_second = system_calls_per_second(pids, seconds)
        tasks_per_second = (finished_tasks() - tasks_before) / (time.monotonic() - began)
        system_calls = calls_per_second / tasks_per_second
    if errors := [add.error for add in run.ledger.adds if add.error]:
        raise DrillError(f"{len(errors)} adds failed: {errors[0]}")
    return [system_calls, *(cost / tasks for cost in costs), tasks / elapsed]


def run_round(server: str, settings: Settings, options: argparse.Namespace, has_perf: bool) -> list[float]:
    with tempfile.TemporaryDirectory(prefix="disque-tasks-") as folder:
        arguments = (settings, Path(folder), [free_port() for _ in range(PORTS_PER_DRILL)], Result("tasks", server))
        run = NatsRun(*arguments) if server == "nats" else DisqueRun(*arguments)
        with run.cleanup:
            if isinstance(run, NatsRun):
                count_messages = start_nats(run, options.rate)
            else:
                count_messages = start_disque(run, options.rate, "yes" if server == "disque" else "no")
            return measure(run, count_messages, options.seconds, has_perf)


def print_table(rounds: dict[str, list[list[float]]]) -> None:
    def spread(values: tuple[float, ...], style: str) -> str:
        if math.isnan(values[0]):
            return "not counted"
        return f"{statistics.median(values):{style}} ({min(values):{style}}-{max(values):{style}})"

    print("|", " | ".join(["", *COLUMNS]), "|")
    print("| --- |" + " --: |" * len(COLUMNS))
    for server, figures in rounds.items():
        cells = map(spread, zip(*figures, strict=True), COLUMNS.values(), strict=True)
        print("|", " | ".join([SERVERS[server], *cells]), "|")


def print_instructions(programs: Path, profiles: Path) -> int:
    if not shutil.which("valgrind"):
        sys.exit("measure tasks: valgrind is missing")
    profiles.mkdir(parents=True, exist_ok=True)
    origin, *replicas = instructions.count(programs, profiles)
    print(f"{origin + sum(replicas):,.0f} instructions per task: {origin:,.0f} at its origin,", end=" ")
    print(f"and {statistics.mean(replicas):,.0f} at each other node")
    return 0


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="utils/measure tasks", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--rate", type=int, default=100, help="tasks per second [100]")
    add("--seconds", type=int, default=10, help="of each measurement [10]")
    add("--rounds", type=int, default=3, help="[3]")
    add("--servers", nargs="+", choices=list(SERVERS), default=list(SERVERS), help="[all]")
    add(
        "--bin",
        type=Path,
        default=os.environ.get("DISQUE_BIN", RELEASE),
        metavar="DIR",
        help="the folder with disque-server and disque [DISQUE_BIN, or the release build]",
    )
    add("--instructions", type=Path, metavar="DIR", help="count instructions, and write the profiles to this folder")
    add("--sparse", action="store_true", help="count the bus messages of a rare job; try it with --rate 5")
    options = parser.parse_args()
    if min(options.rate, options.seconds, options.rounds) < 1:
        parser.error("--rate, --seconds and --rounds must be at least 1")
    programs = options.bin.resolve()
    if options.instructions:
        return print_instructions(programs, options.instructions.resolve())
    if options.sparse:
        messages = sparse.count(programs, packages.install(Path(ROOT, "clients")), options.rate, options.seconds)
        print(f"{messages:.1f} bus messages per job")
        return 0
    needed = [NATS_SERVER if server == "nats" else programs / "disque-server" for server in options.servers]
    for program in dict.fromkeys(needed):
        if not shutil.which(program):
            parser.error(f"{program} is missing")
        print(subprocess.check_output([program, "--version"], text=True).strip())
    exit_on_signals()
    nats_server = os.path.abspath(shutil.which(NATS_SERVER) or NATS_SERVER)
    settings = Settings(programs, packages.install(Path(ROOT, "clients")), nats_server, is_short=False)
    has_perf = can_count_system_calls()
    rounds: dict[str, list[list[float]]] = {server: [] for server in options.servers}
    try:
        # Rounds are interleaved, so that other load on the machine affects all rows alike.
        for _ in range(options.rounds):
            for server, figures in rounds.items():
                figures.append(run_round(server, settings, options, has_perf))
    except DrillError as error:
        sys.exit(f"measure tasks: {error}")
    print_table(rounds)
    return 0


if __name__ == "__main__":
    sys.exit(main())
