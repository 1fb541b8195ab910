"""What a worker process tells its supervisor. Without one, it does nothing."""

import math
import threading
from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict
from typing import Any

from .._nodes import Node, Topology
from ._child import Message, StopRequests, handles_hangup
from ._delivery import Delivery
from ._job_table import Record

#: Seconds between two reports of how attempts have ended.
COUNTS_INTERVAL = 0.5


class Reporter:
    def __init__(self, requests: StopRequests) -> None:
        self._channel = requests.channel
        self._table = requests.table
        self._lock = threading.Lock()
        self._cells: dict[Delivery, int] = {}
        #: By queue and outcome, since the last report.
        self._attempts: Counter[tuple[str, str]] = Counter()
        self._next_counts = 0.0
        self._is_ready = False
        self._is_connected: bool | None = None
        self._nodes: list[Node] = []

    def send(self, kind: str, **fields: Any) -> None:
        if self._channel:
            self._channel.send(kind, **fields)

    def receive(self) -> list[Message]:
        return self._channel.receive() if self._channel else []

    def beat(self, now: float, topology: Topology, grace: float, partitioned: Sequence[str]) -> None:
        """Show that this process is responsive. The first call says that it is ready."""
        if not self._table:
            return
        self._table.beat(now)
        if not self._is_ready:
            self._is_ready = True
            seeds = list(map(asdict, topology.seeds))
            self.send("ready", grace=grace, seeds=seeds, handles_hangup=handles_hangup(), partitioned=partitioned)
        self.report_nodes(topology)
        if now >= self._next_counts:
            self._next_counts = now + COUNTS_INTERVAL
            self.report_attempts()

    def report_activity(self, moment: float) -> None:
        if self._table and moment > self._table.active_at:
            self._table.set_active_at(moment)

    def report_nodes(self, topology: Topology) -> None:
        if (nodes := topology.nodes) and nodes is not self._nodes:
            previous, self._nodes = self._nodes, nodes
            if nodes != previous:
                self.send("nodes", nodes=[(node.id, node.address.host, node.address.port) for node in nodes])

    def report_connection(self, *, is_connected: bool) -> None:
        if is_connected != self._is_connected:
            with self._lock:
                self._is_connected = is_connected
                self.send("connection", is_connected=is_connected)

    def report_attempts(self) -> None:
        if self._attempts:
            with self._lock:
                attempts, self._attempts = self._attempts, Counter()
            self.send("attempts", counts=[(*key, count) for key, count in attempts.items()])

    def add(self, delivery: Delivery) -> None:
        """This process holds the job's lease, until `remove`."""
        if self._table:
            with self._lock:
                self._cells[delivery] = self._table.allocate()
            self.update(delivery)

    def update(self, delivery: Delivery) -> None:
        if not self._table:
            return
        times = delivery.started_at if delivery.is_running else math.inf, delivery.deadline
        # The lock keeps a late update out of a cell that another job has taken.
        with self._lock:
            for member in delivery.members:
                if cell := self._cells.get(member):
                    job = member.latest
                    identity = job.id, job.queue, job.token, job.nacks, job.additional_deliveries
                    code = delivery.thread_id, delivery.is_suspect
                    self._table.write(cell, Record(*identity, member.fetched_at, *times, *code))

    def remove(self, delivery: Delivery) -> None:
        if self._table:
            with self._lock:
                if cell := self._cells.pop(delivery, 0):
                    self._table.free(cell)
                if delivery.settled_as:
                    self._attempts[delivery.job._task_queue, delivery.settled_as] += 1

    def set_on_loop(self, delivery: Delivery | None) -> None:
        if self._table:
            self._table.set_on_loop(self._cells.get(delivery.members[0], 0) if delivery else 0)
