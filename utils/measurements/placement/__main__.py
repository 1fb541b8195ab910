"""Counts the bus frames of a pipelined job, and the sets of nodes that hold jobs, in clusters of several sizes.

At each node in turn, one pipeline adds 16 jobs to some of 24 queues, and two more fetch and acknowledge them. The loss
of a set of holders would lose jobs. The last column has the most replicas on one node, divided by the mean, among the
peers of a node that has all clients.

Needs a release build.
"""

import argparse
import contextlib
import itertools
import math
import statistics
from pathlib import Path

import servers

from resp import Client

DEPTH = 16
PIPELINES = 1200
QUEUES = itertools.cycle(f"q{number}" for number in range(24))


def add_jobs(client: Client) -> dict[str, bytes]:
    """Returns the ID of the new job in each of DEPTH queues."""
    queues = list(itertools.islice(QUEUES, DEPTH))
    adds = (("ADDJOB", queue, "x" * 100, 0) for queue in queues)
    return dict(zip(queues, client.pipeline(adds), strict=True))


def counters(clients: list[Client], field: str) -> list[int]:
    return [int(client.info()[field]) for client in clients]


def frames_per_job(clients: list[Client]) -> float:
    before = sum(counters(clients, "cluster_stats_frames_sent"))
    for client in clients:
        for _ in range(PIPELINES // len(clients)):
            replies = client.pipeline(("GETJOB", "FROM", queue) for queue in add_jobs(client))
            client.pipeline(("ACKJOB", job[1]) for [job] in replies)
    jobs = PIPELINES // len(clients) * len(clients) * DEPTH
    return (sum(counters(clients, "cluster_stats_frames_sent")) - before) / jobs


def imbalance(clients: list[Client]) -> float:
    for _ in range(PIPELINES):
        add_jobs(clients[0])
    replicas = counters(clients[1:], "registered_jobs")
    return max(replicas) / statistics.mean(replicas)


def count_sets_of_holders(clients: list[Client]) -> int:
    sets = set()
    for client in itertools.islice(itertools.cycle(clients), PIPELINES):
        for shown in client.pipeline(("SHOW", job) for job in add_jobs(client).values()):
            sets.add(frozenset(shown[shown.index(b"nodes-delivered") + 1]))
    return sum(len(holders) == 3 for holders in sets)


def measure(programs: Path, size: int) -> str:
    with servers.started(*[programs] * size) as nodes, contextlib.ExitStack() as cleanup:
        servers.join(nodes)
        clients = [cleanup.enter_context(contextlib.closing(Client(node.port))) for node in nodes]
        servers.wait_for(lambda: min(counters(clients, "cluster_reachable_nodes")) >= size - 1)
        frames, fullest = frames_per_job(clients), imbalance(clients)
        return f"{frames:.2f} | {count_sets_of_holders(clients)} of {math.comb(size, 3)} | {fullest:.2f}"


def main() -> None:
    parser = argparse.ArgumentParser(
        "utils/measure placement", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--bin", type=Path, nargs="+", default=[Path(servers.RELEASE)], help="folders of programs")
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 6, 12], help="the clusters' sizes [3 6 12]")
    options = parser.parse_args()
    print("| Programs | Nodes | Frames per job | Sets of holders | Fullest peer |\n| --- | --: | --: | --: | --: |")
    for programs, size in itertools.product(options.bin, options.nodes):
        print(f"| {programs} | {size} | {measure(programs, size)} |", flush=True)


if __name__ == "__main__":
    main()
