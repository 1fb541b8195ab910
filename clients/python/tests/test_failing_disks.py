"""Nodes that cannot write their append-only file."""

import resource

from disque import Disque
from servers import eventually
from support import ServerTest


class FailingDisks(ServerTest):
    def test_a_producer_moves_away_from_a_node_that_cannot_write(self):
        sick, healthy, _ = self.cluster("--appendonly", "yes")
        producer, observer = self.enter(Disque(sick.address)), self.client(sick)
        producer.add("q", "before")
        resource.prlimit(sick.process.pid, resource.RLIMIT_FSIZE, (0, 0))
        self.client(healthy).add("q", "its replica cannot be written")
        eventually(lambda: b"condition_disk_failing" in observer.command("INFO", "health"), "the disk fails")
        id = producer.add("q", "after")
        self.assertIsNotNone(self.client(healthy).command("SHOW", id))
