"""Counts the instructions of a pipelined typed task, on three nodes with an AOF that run under callgrind."""

import contextlib
import secrets
from pathlib import Path

import callgrind
import servers

from resp import Client

# Under valgrind, a deeper pipeline takes so long that nodes send replicas again.
DEPTH = 16
WARM_UP_PIPELINES = 40
PIPELINES = 240
BODY = "x" * 100
RESULT = '{"sent": true}'


def run_pipeline(client: Client) -> None:
    """Adds, fetches and acknowledges DEPTH tasks, with one command per task and step."""
    add = ("ADDJOB", "q", BODY, 0, "REPLICATE", 3, "TASKFORMAT", 1, "WINDOW", 60, "DEDUP")
    client.pipeline((*add, f"disque-resend:{secrets.token_hex(8)}") for _ in range(DEPTH))
    replies = client.pipeline([("GETJOB", "WITHTOKEN", "FROM", "q")] * DEPTH)
    client.pipeline(("ACKJOB", job[1], "TOKEN", job[-1], "RESULT", RESULT) for [job] in replies)


def run_pipelines(client: Client, nodes: list[servers.Node], count: int) -> None:
    for _ in range(count):
        run_pipeline(client)
    servers.wait_for_jobs(nodes, 0)


def count(programs: Path, profiles: Path) -> list[float]:
    """Returns the instructions per task of each node, the origin first. Their profiles are left in `profiles`."""
    with (
        callgrind.started(programs, profiles, 3, ("--appendonly", "yes")) as nodes,
        contextlib.closing(Client(nodes[0].port)) as client,
    ):
        run_pipelines(client, nodes, WARM_UP_PIPELINES)
        totals = callgrind.count(nodes, profiles, lambda: run_pipelines(client, nodes, PIPELINES))
        return [total / (PIPELINES * DEPTH) for total in totals]
