"""Measures a document pipeline under a shared limit, on three nodes, with two Python workers under disque-worker.

Three partitioned tasks of six customers call a mock API, which allows 600 requests and 600,000 tokens a minute. Its
token buckets hold three seconds' worth. One task embeds 2,710 pieces in chunks of 32, and the others have 30 jobs each.
The shared limit has the API's rates and a burst of two seconds, and each customer may use half of the tokens.

It fails if more than 2% of the calls get a 429, or a chunk has fewer than 24 jobs on average, or the jobs take more
than 1.2 times the least time that the API allows. The last does not apply with --kill, since a node that cannot be
reached keeps its share. Needs Linux, a release build, and what `utils/measure incidents` needs to install the packages.
"""

import argparse
import contextlib
import os
import re
import statistics
import subprocess
import sys
from pathlib import Path
from typing import Any

from incidents import packages
from incidents.runner import exit_on_signals
from servers import RELEASE, ROOT, started, wait_for

from . import api

MOST_REFUSED = 0.02
LEAST_JOBS_PER_CALL = 24
LONGEST = 1.2
PATIENCE = 120
POLICIES = [
    f"llm rate {api.REQUESTS_PER_MINUTE}/m cost-rate {api.TOKENS_PER_MINUTE}/m burst 2s in-flight 20",
    f"llm/* cost-rate {api.TOKENS_PER_MINUTE // 2}/m",
    *(f"{task} limit llm" for task in ("embed", "summarize", "classify")),
]


class Application:
    def __init__(self, installed: packages.Packages, nodes: list[Any], api_port: int) -> None:
        self._installed, self._api_port = installed, api_port
        self._addresses = [f"127.0.0.1:{node.port}" for node in nodes]

    def produce(self) -> list[int]:
        """Return the number of jobs, and their tokens."""
        printed = subprocess.check_output([self._installed.program("python"), "app.py"], **self._at_node(2))
        return list(map(int, printed.split()))

    def start_workers(self, stack: contextlib.ExitStack) -> list[subprocess.Popen[bytes]]:
        """They use the two nodes that the producer does not."""
        words = [str(self._installed.program("disque-worker")), "app", "--log-level", "error"]
        workers = [stack.enter_context(subprocess.Popen(words, **self._at_node(number))) for number in (0, 1)]
        for worker in workers:
            stack.callback(worker.terminate)
        return workers

    def _at_node(self, number: int) -> dict[str, Any]:
        nodes = ",".join(self._addresses[number:] + self._addresses[:number])
        variables = {"NODES": nodes, "API_PORT": str(self._api_port), "PYTHONDONTWRITEBYTECODE": "1"}
        return {"cwd": Path(__file__).parent, "env": os.environ | variables}


def worker_processes(nodes: list[Any]) -> int:
    """Each names its connections."""
    return len({name for node in nodes for name in re.findall(rb" name=(\S+)", node.call("CLIENT", "LIST"))})


def run(installed: packages.Packages, options: argparse.Namespace) -> tuple[api.Api, int]:
    """Return the API once all jobs have had an answer, and their tokens."""
    with started(*[options.programs] * 3) as nodes, api.serving() as mock, contextlib.ExitStack() as stack:
        for policy in POLICIES:
            nodes[0].call("QCONF", "SET", *policy.split())
        wait_for(lambda: all([b"classify", b"limit"] in [row[:2] for row in n.call("QCONF", "LIST")] for n in nodes))
        application = Application(installed, nodes, mock.port)
        jobs, tokens = application.produce()
        workers = application.start_workers(stack)
        wait_for(lambda: len(mock.answered()) >= jobs / 2, PATIENCE)
        if options.deploy:
            application.start_workers(stack)
            wait_for(lambda: worker_processes(nodes) == 2 * len(workers), PATIENCE)
            for worker in workers:
                worker.terminate()
        if options.kill:
            nodes[options.kill - 1].kill()
        wait_for(lambda: len(set(mock.answered())) == jobs, PATIENCE)
    return mock, tokens


def report(mock: api.Api, tokens: int, *, has_time_bound: bool) -> list[str]:
    """Print the figures, and return the bounds that they miss."""
    calls, answered = mock.calls, mock.answered()
    refused = sum(call.is_refused for call in calls)
    seconds, shortest = calls[-1].time - calls[0].time + api.ANSWER_SECONDS, api.shortest_seconds(tokens)
    jobs_per_call = statistics.mean(len(call.job_ids) for call in calls if call.task == "embed")
    print(f"calls with a 429     {refused} of {len(calls)}")
    print(f"seconds              {seconds:.1f}, {seconds / shortest:.2f} times the minimum of {shortest:.1f}")
    print(f"jobs per chunk       {jobs_per_call:.1f}")
    print(f"jobs that ran twice  {len(answered) - len(set(answered))} of {len(set(answered))}")
    misses = {
        f"more than {MOST_REFUSED:.0%} of the calls got a 429": refused > MOST_REFUSED * len(calls),
        f"it took more than {LONGEST} times the minimum": has_time_bound and seconds > LONGEST * shortest,
        f"a chunk had fewer than {LEAST_JOBS_PER_CALL} jobs": jobs_per_call < LEAST_JOBS_PER_CALL,
    }
    return [text for text, is_missed in misses.items() if is_missed]


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="utils/measure limits", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--deploy", action="store_true", help="start two new workers halfway, and then stop the old ones"
    )
    parser.add_argument(
        "--kill", type=int, choices=(1, 2, 3), help="kill this node halfway: 1 and 2 have a worker, and 3 has the jobs"
    )
    parser.add_argument("--programs", default=RELEASE, help="the folder of disque-server")
    options = parser.parse_args()
    exit_on_signals()
    mock, tokens = run(packages.install(Path(ROOT, "clients")), options)
    if misses := report(mock, tokens, has_time_bound=not options.kill):
        sys.exit("; ".join(misses))


if __name__ == "__main__":
    main()
