"""Runs a scenario on fresh servers and measures its steps.

    @scenario(n=200_000)
    def purge(run: Run) -> None:
        '''QPURGE of one long queue.'''
        run.client.add_jobs("q", run.n)
        with run.measure(run.n):
            run.client.call("QPURGE", "q")
        run.expect(run.client.call("QLEN", "q") == 0, "jobs are left")

Each `measure` block becomes a row, so several steps can share one setup.
"""

import contextlib
import os
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import servers

from resp import Client
from resp import ServerError as ScenarioError

from . import pauses

__all__ = ["EMPTY_FILE", "SCENARIOS", "Client", "Run", "Sample", "ScenarioError", "scenario", "wait_until"]

PATIENCE_SECONDS = 300
# Among the options of a scenario, this stands for the path of a new, empty file.
EMPTY_FILE = "EMPTY_FILE"


@dataclass
class Sample:
    """What one step cost at one size."""

    step: str
    items: int
    max_iteration_ms: float
    # The most by which the CPU time per item may exceed that of the smaller size.
    max_growth: float = 1.5
    cpu_seconds: float = 0
    longest_iteration_ms: float = 0
    is_wall_time: bool = False
    messages: int = 0
    peak_rss: int = 0
    # The wrong results, and the costs above a bound of the scenario.
    misses: list[str] = field(default_factory=list)
    overruns: list[str] = field(default_factory=list)


class Run:
    """One scenario at one size. `nodes` are the processes, and `clients` has a connection to each."""

    def __init__(self, n: int, nodes: list[servers.Node]) -> None:
        self.n = n
        self.nodes = nodes
        self.samples: list[Sample] = []
        self.empty_rss = max(int(node.memory()) for node in nodes)
        self._connections: list[Client] = []
        self.clients = [self.connect(index) for index in range(len(nodes))]
        self.client = self.clients[0]
        # Separate connections, because a scenario may leave its own blocked.
        self._probes = [self.connect(index) for index in range(len(nodes))]

    def connect(self, node: int = 0) -> Client:
        """Opens another connection, which is closed with the run."""
        self._connections.append(Client(self.nodes[node].port))
        return self._connections[-1]

    def close(self) -> None:
        for connection in self._connections:
            connection.close()

    @contextlib.contextmanager
    def measure(self, items: int, step: str = "", *, pause_ms: float = 0) -> Iterator[Sample]:
        """Measures a block. `pause_ms` is from pauses.py, for a step that may have longer iterations than usual."""
        sample = Sample(step, items, max(pauses.USUAL_MS, pause_ms))
        for probe in self._probes:
            probe.call("CONFIG", "RESETSTAT")
            _longest_iteration(probe)
        messages, cpu = self.total("cluster_stats_messages_sent"), servers.cpu(self.nodes)
        yield sample
        # The reply to the last command can arrive before its iteration has ended.
        for probe in self._probes:
            probe.call("PING")
        sample.cpu_seconds = servers.cpu(self.nodes) - cpu
        sample.longest_iteration_ms, sample.is_wall_time = max(map(_longest_iteration, self._probes))
        sample.messages = self.total("cluster_stats_messages_sent") - messages
        sample.peak_rss = max(_peak_rss(node.process.pid) for node in self.nodes)
        self.samples.append(sample)

    def expect(self, holds: bool, miss: str) -> None:
        """Flags the latest row with `miss` unless a result is right. It must be so in every try."""
        if not holds:
            self.samples[-1].misses.append(miss)

    def expect_cost(self, holds: bool, overrun: str) -> None:
        """The same for a bound on time or messages, which other programs can raise. It must hold in one try."""
        if not holds:
            self.samples[-1].overruns.append(overrun)

    def total(self, info_field: str) -> int:
        """The sum of an INFO field over all nodes."""
        return sum(int(probe.info().get(info_field, 0)) for probe in self._probes)

    def wait_for_jobs(self, count: int) -> None:
        """Waits until all nodes together hold this many jobs."""
        wait_until(lambda: self.total("registered_jobs") == count, f"{count} jobs")


Body = Callable[[Run], None]


@dataclass(frozen=True)
class Scenario:
    name: str
    body: Body
    n: int
    nodes: int
    options: Sequence[str]

    def run(self, server: str, n: int) -> list[Sample]:
        with tempfile.TemporaryDirectory() as programs:
            os.symlink(os.path.abspath(server), os.path.join(programs, "disque-server"))
            empty = Path(programs, "empty")
            empty.touch()
            options = ["--maxmemory", "8gb", *(str(empty) if word == EMPTY_FILE else word for word in self.options)]
            with (
                servers.started(*[programs] * self.nodes, options=options) as nodes,
                contextlib.closing(Run(n, nodes)) as run,
            ):
                # Forming a cluster leaves a few short-lived jobs.
                run.wait_for_jobs(0)
                self.body(run)
                return run.samples


SCENARIOS: list[Scenario] = []


def scenario(n: int, *, cluster: bool = False, options: Sequence[str] = ()) -> Callable[[Body], Body]:
    """Registers a function as `file.function`. It runs on one node or a cluster of three, with these server options."""

    def register(body: Body) -> Body:
        name = f"{body.__module__.rpartition('.')[2]}.{body.__name__}"
        SCENARIOS.append(Scenario(name, body, n, 3 if cluster else 1, options))
        return body

    return register


def wait_until(condition: Callable[[], Any], what: str) -> None:
    """Polls with a growing pause, so that polling adds little to a measurement."""
    deadline, pause = time.monotonic() + PATIENCE_SECONDS, 0.005
    while not condition():
        if time.monotonic() > deadline:
            raise ScenarioError(f"timed out waiting for {what}")
        time.sleep(pause)
        pause = min(2 * pause, 0.25)


def _longest_iteration(probe: Client) -> tuple[float, bool]:
    """Milliseconds since the previous call, and whether they are wall time."""
    try:
        return int(probe.call("DEBUG", "LOOP-CPU")) / 1000, False
    except ScenarioError:
        return int(probe.info()["loop_turn_max_usec"]) / 1000, True


def _peak_rss(pid: int) -> int:
    with open(f"/proc/{pid}/status") as status:
        return next(int(line.split()[1]) * 1024 for line in status if line.startswith("VmHWM:"))
