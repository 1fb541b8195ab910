"""Counts the bus messages of a rare job, whose Node.js worker waits for many tasks at another node."""

import contextlib
import json
import subprocess
import tempfile
import time
from pathlib import Path

import servers
from incidents.packages import Packages

TASKS = 20
WARM_UP_JOBS = 10
APPLICATION = """
const { Worker } = require(%s);
exports.worker = new Worker('127.0.0.1:%d');
for (let number = 0; number < %d; number++) exports.worker.task(`task${number}`, () => {}, { timeLimit: 30_000 });
"""


def messages_sent(nodes: list[servers.Node]) -> int:
    reports = (node.call("CLUSTER", "INFO").partition(b"cluster_stats_messages_sent:")[2] for node in nodes)
    return sum(int(report.split()[0]) for report in reports)


def run_jobs(nodes: list[servers.Node], count: int, rate: int) -> None:
    """Adds jobs for each task in turn, and waits until they have ended."""
    for number in range(count):
        nodes[0].call("ADDJOB", f"task{number % TASKS}", "{}", 5000)
        time.sleep(1 / rate)
    queues = [f"task{number}" for number in range(TASKS)]
    servers.wait_for(lambda: not any(nodes[0].call("JSCAN", 0, "BUSYLOOP", "QUEUE", queue)[1] for queue in queues))


def count(programs: Path, packages: Packages, rate: int, seconds: int) -> float:
    """Returns the messages per job of the three nodes together, heartbeats included."""
    with contextlib.ExitStack() as cleanup:
        nodes = cleanup.enter_context(servers.started(programs, programs, programs))
        application = Path(cleanup.enter_context(tempfile.TemporaryDirectory()), "tasks.cjs")
        modules = packages.folder / "node_modules"
        application.write_text(APPLICATION % (json.dumps(str(modules / "disque-client")), nodes[1].port, TASKS))
        command = [modules / ".bin" / "disque-worker", application]
        worker = cleanup.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL))
        cleanup.callback(worker.terminate)
        run_jobs(nodes, WARM_UP_JOBS, rate)
        before = messages_sent(nodes)
        run_jobs(nodes, rate * seconds, rate)
        return (messages_sent(nodes) - before) / (rate * seconds)
