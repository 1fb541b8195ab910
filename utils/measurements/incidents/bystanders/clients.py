"""The bystanders that act as producers and workers."""

import time

from resp import Client, ConnectionClosed, ServerError, Word

from ..node import REPLY_SECONDS
from ..result import Symptom
from .bystander import Bystander

TIMEOUT_MS = 5000
# A job may pass one that "still lacks its replicas after two seconds" (docs/reference/edge-cases.md, "Order").
ORDER_SECONDS = 2


class Order(Bystander):
    """Adds numbered jobs on one connection without awaiting replies. A worker at that node must get them in order."""

    name, symptom, pause_seconds = "order", Symptom.REORDERED, 0
    jobs_per_second = 20

    def play_round(self) -> None:
        with self.node.connect() as producer, self.node.connect() as worker:
            sent_at = []
            for number in range(self.jobs_per_second // 2):
                # The worker must be waiting, because a queue sorts the jobs that stay in it.
                worker.send("GETJOB", "FROM", self.queue)
                sent_at.append(time.monotonic())
                producer.send("ADDJOB", self.queue, number, TIMEOUT_MS)
                time.sleep(1 / self.jobs_per_second)
            replies = [(producer.receive(), time.monotonic() - at) for at in sent_at]
            numbers = [int(worker.receive()[0][2]) for _ in sent_at]
            highest = 0
            for number in dict.fromkeys(numbers):
                highest, (_, seconds) = max(highest, number), replies[number]
                if seconds < ORDER_SECONDS:
                    self.check(number == highest, f"job {number} came after job {highest}")
            worker.acknowledge([job_id for job_id, _ in replies])


class Transaction(Bystander):
    """Two connections purge a queue, add a job and read the length. In either serial order, both read 1."""

    name, symptom = "transaction", Symptom.INTERLEAVED

    def play_round(self) -> None:
        # Other clients may run while an add waits for replicas, so this one asks for none.
        add: list[Word] = ["ADDJOB", self.queue, "x", TIMEOUT_MS, "REPLICATE", 1]
        with self.node.connect() as first, self.node.connect() as second:
            for client in (first, second):
                client.pipeline([["MULTI"], ["QPURGE", self.queue], add, ["QLEN", self.queue]])
            for client in (first, second):
                client.send("EXEC")
            _, ids, lengths = zip(first.receive(), second.receive(), strict=True)
            self.check(lengths == (1, 1), f"the transactions read the lengths {lengths}")
            first.acknowledge(ids)


class LargeJobs(Bystander):
    """Adds and acknowledges one large job at a time. With no backlog, none may be refused for memory."""

    name, symptom = "large jobs", Symptom.OUT_OF_MEMORY

    def prepare(self) -> None:
        self.body = b"x" * min(100_000, self.node.number("maxmemory") // 100)

    def play_round(self) -> None:
        with self.node.connect() as client:
            refusal = ""
            try:
                client.call("ACKJOB", client.call("ADDJOB", self.queue, self.body, TIMEOUT_MS))
            except ServerError as error:
                refusal = str(error)
                if not refusal.startswith("OOM") and "memory" not in refusal:
                    raise
            self.check(not refusal, refusal)


class Results(Bystander):
    """Reads the results that it stored before the fault."""

    name, symptom, pause_seconds = "results", Symptom.RESULT_LOST, 2

    def prepare(self) -> None:
        self._results: dict[bytes, bytes] = {}
        for _ in range(10):
            self.store(1000)

    def store(self, size: int) -> None:
        with self.node.connect() as client:
            job_id = client.call("ADDJOB", self.queue, "x", 0, "KEEP", 3600)
            result = job_id.ljust(size)
            client.call("ACKJOB", job_id, "RESULT", result)
        self._results[job_id] = result

    def play_round(self) -> None:
        with self.node.connect() as client:
            for job_id, stored in self._results.copy().items():
                [(_, status, _, result)] = client.call("WAITJOB", "TIMEOUT", TIMEOUT_MS, job_id)
                self.check(result == stored, f"{job_id.decode()} is {status.decode()}, without its result")
                if result != stored:
                    del self._results[job_id]


class Connection(Bystander):
    """Keeps one connection to its node, which must stay open for as long as the node runs."""

    name, symptom, pause_seconds = "connection", Symptom.DISCONNECTED, 0.5
    _client: Client | None = None
    _node_started_at: float | None = None

    def prepare(self) -> None:
        # Only a cluster that is used in Sentinel mode disconnects clients on purpose.
        self.node.error_of("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "disque")

    def play_round(self) -> None:
        if not self._client:
            self._node_started_at = self.node.process.started_at
            self._client = Client(self.node.port, host=self.node.host)
        try:
            self._client.call("QLEN", self.queue)
        except (ConnectionError, ServerError) as error:
            if isinstance(error, ServerError) and not isinstance(error, ConnectionClosed):
                raise
            self._client.close()
            self._client = None
        if self._node_started_at and self._node_started_at == self.node.process.started_at:
            self.check(self._client is not None, f"{self.node.folder.name} closed the connection")


class BlockedWorker(Bystander):
    """Adds a job to a queue of each coordinator, and times how long a worker at the second node waits for them."""

    name, pause_seconds = "blocked worker", 0.5
    fetch_options: tuple[Word, ...] = ("TIMEOUT", TIMEOUT_MS)

    def prepare(self) -> None:
        self._queues = [node.coordinated_queue(f"{self.queue}.{node.port}") for node in self.run.nodes]
        self._remote = self.run.nodes[1] if len(self.run.nodes) > 1 else self.node

    def play_round(self) -> None:
        fetch: list[Word] = ["GETJOB", *self.fetch_options, "COUNT", 100, "FROM", *self._queues]
        with self.node.connect() as producer, self._remote.connect() as worker:
            worker.send(*fetch)
            began = time.monotonic()
            awaited = set(producer.pipeline(["ADDJOB", queue, "x", TIMEOUT_MS] for queue in self._queues))
            while True:
                ids = [job_id for _, job_id, _ in worker.receive() or []]
                pause = time.monotonic() - began
                self.longest_pause = max(self.longest_pause or 0, pause)
                worker.acknowledge(ids)
                awaited.difference_update(ids)
                if not awaited:
                    return
                if pause > REPLY_SECONDS:
                    raise TimeoutError(f"{len(awaited)} jobs did not arrive")
                if not ids:
                    time.sleep(0.2)
                worker.send(*fetch)


class PollingWorker(BlockedWorker):
    name, fetch_options = "polling worker", ("NOHANG",)
