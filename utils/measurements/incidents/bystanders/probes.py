"""The bystanders that ask whether the cluster is safe, and compare the answer with where the jobs are."""

import time
from collections import Counter
from collections.abc import Iterable

from .. import health
from ..node import DisqueNode
from ..result import Symptom
from .bystander import Bystander

DEFAULT_REPLICAS = 3
# Without seeds, an empty node "is ready as a standalone node until a member connects to it, which can take five
# seconds" (docs/operations/cluster.md). The rest is for a busy machine.
STANDALONE_SECONDS = 5 + 3


class Probe(Bystander):
    """Leaves jobs at every node that nobody fetches."""

    name, symptom = "probe", Symptom.FALSELY_SAFE

    def prepare(self) -> None:
        self._queue = self.queue
        self._ids: set[bytes] = set()
        for node in self.run.nodes:
            with node.connect() as client:
                self._ids.update(client.pipeline([["ADDJOB", self._queue, "x", 0]] * 5))

    def _running(self) -> dict[DisqueNode, float]:
        """An answer is judged only if this is the same before the question and after the count."""
        return {node: at for node in self.run.nodes if (at := node.process.started_at)}

    def _replica_counts(self, nodes: Iterable[DisqueNode]) -> Counter[bytes]:
        return Counter(job_id for node in nodes for job_id in node.job_ids("QUEUE", self._queue))


class WaitProbe(Probe):
    """If `disque --cluster wait` succeeds, every job must have its replicas on running nodes."""

    def play_round(self) -> None:
        running = self._running()
        if self.node.run_tool("--wait", "3", "--cluster", "wait", self.node.address).returncode != 0:
            return
        counts = self._replica_counts(running)
        members = self.node.call("CLUSTER", "NODES").splitlines()
        staying = sum(b"leaving" not in member and b"handshake" not in member for member in members)
        lacking = sum(counts[job_id] < min(DEFAULT_REPLICAS, staying) for job_id in self._ids)
        if running == self._running():
            self.check(not lacking, f"--cluster wait succeeded while {lacking} jobs lacked replicas")


class ReadyProbe(Probe):
    """If a node that has lost its disk is ready, it must hold every job that has too few replicas."""

    pause_seconds = 0.2

    def play_round(self) -> None:
        running = self._running()
        for node, started_at in running.items():
            may_be_standalone = not node.has_seeds and time.monotonic() - started_at < STANDALONE_SECONDS
            if node.was_erased and not may_be_standalone and health.http_get(node, "/health/ready")[0] == 200:
                absent = self._ids - node.job_ids("QUEUE", self._queue)
                elsewhere = self._replica_counts(running.keys() - {node}) if absent else Counter()
                lacking = sum(elsewhere[job_id] < DEFAULT_REPLICAS for job_id in absent)
                if running == self._running():
                    self.check(not lacking, f"{node.folder.name} was ready without {lacking} jobs that lacked replicas")
