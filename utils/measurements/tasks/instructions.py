"""Counts the instructions of a pipelined typed task, on three nodes with an AOF that run under callgrind."""

import contextlib
import shlex
import subprocess
import tempfile
from pathlib import Path

import servers

from resp import Client

DEPTH = 64
WARM_UP_PIPELINES = 10
PIPELINES = 60
BODY = "x" * 100
RESULT = '{"sent": true}'


def run_pipeline(client: Client) -> None:
    """Adds, fetches and acknowledges DEPTH tasks, with one command per task and step."""
    client.pipeline([("ADDJOB", "q", BODY, 0, "REPLICATE", 3, "KEEP", 3600, "MAXDELIVERIES", 5)] * DEPTH)
    replies = client.pipeline([("GETJOB", "WITHTOKEN", "FROM", "q")] * DEPTH)
    client.pipeline(("ACKJOB", job[1], "TOKEN", job[-1], "RESULT", RESULT) for [job] in replies)


def run_pipelines(client: Client, nodes: list[servers.Node], count: int) -> None:
    for _ in range(count):
        run_pipeline(client)
    servers.wait_for_jobs(nodes, 0)


def control(nodes: list[servers.Node], option: str) -> None:
    for node in nodes:
        subprocess.run(["callgrind_control", option, str(node.process.pid)], check=True, capture_output=True)


def total_of(profile: Path) -> int:
    [line] = [line for line in profile.read_text().splitlines() if line.startswith("totals:")]
    return int(line.split()[1])


def count(programs: Path, profiles: Path) -> list[float]:
    """Returns the instructions per task of each node, the origin first. Their profiles are left in `profiles`."""
    with tempfile.TemporaryDirectory() as folder:
        wrapper = Path(folder, "disque-server")
        words = ["valgrind", "--tool=callgrind", f"--callgrind-out-file={profiles}/%p", f"{programs}/disque-server"]
        wrapper.write_text(f'#!/bin/sh\nexec {shlex.join(words)} "$@"\n')
        wrapper.chmod(0o700)
        with (
            servers.started(*[folder] * 3, options=("--appendonly", "yes")) as nodes,
            contextlib.closing(Client(nodes[0].port)) as client,
        ):
            run_pipelines(client, nodes, WARM_UP_PIPELINES)
            control(nodes, "--zero")
            run_pipelines(client, nodes, PIPELINES)
            control(nodes, "--dump")
            return [total_of(profiles / f"{node.process.pid}.1") / (PIPELINES * DEPTH) for node in nodes]
