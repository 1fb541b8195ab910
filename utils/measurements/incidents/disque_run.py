"""A run of a drill on disque, with the Python and Node.js workers."""

import contextlib
import functools
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from resp import Word

from . import health
from .bystanders import Bystanders
from .census import Place, take_census
from .health import Condition, Watcher
from .ledger import body_of, kind_of, name_in
from .node import BUS_PORT_OFFSET, HOST, REQUEST_ERRORS, DisqueNode, fields
from .processes import DrillError, Process
from .result import Symptom
from .run import WAITING, WAITING_JOBS, WORKER_SLOTS, Run, describe

KINDS = ("plain", "keyed", "grouped", "limited")
LANGUAGES = ("python", "node")
# Jobs of this kind are meant to end as dead letters.
CULPRIT = "culprit"
# With no progress for so long, the drill looks where the remaining jobs are.
CENSUS_AFTER_SECONDS = 3


class DisqueRun(Run[DisqueNode]):
    # A drill without a network may change this before the cluster starts, which CLUSTER MEET then forms.
    has_seeds = True
    _watcher: Watcher | None = None

    @functools.cached_property
    def bystanders(self) -> Bystanders:
        return Bystanders(self)

    def start(self) -> None:
        self.start_cluster()
        self.start_load()
        self.add_jobs(self.target, WAITING, WAITING_JOBS)
        self._has_waiting_jobs = True

    def start_cluster(self, *options: object, size: int = 3, bus_ports: Sequence[int] = ()) -> None:
        """`bus_ports` are where the nodes listen if a proxy has their usual ports for other nodes."""
        ports = self.client_ports[:size]
        seeds = ["--cluster-seeds", *(f"{HOST}:{port}" for port in ports)] if size > 1 and self.has_seeds else []
        for number, port in enumerate(ports):
            words = ["--bind", HOST, *options, *seeds]
            if bus_ports:
                words += ["--cluster-port", bus_ports[number], "--cluster-announce-bus-port", port + BUS_PORT_OFFSET]
            node = DisqueNode(self.settings.programs, port, self.take_port(), self.node_folder(number), words)
            self.nodes.append(node)
        self._launch_nodes()

    def _launch_nodes(self) -> None:
        for node in self.nodes:
            self.launch(node.process)
        self.require(lambda: all(node.is_ready() for node in self.nodes), "the start of the nodes")
        if not self.has_seeds:
            for node in self.nodes[1:]:
                self.nodes[0].call("CLUSTER", "MEET", node.host, node.port)
            size = len(self.nodes)
            self.require(lambda: all(node.number("cluster_reachable_nodes") == size - 1 for node in self.nodes), "MEET")
        self._require_cluster()
        if self.settings.has_bystanders:
            self.bystanders.start()

    def _require_cluster(self) -> None:
        if trouble := self.wait_until_healthy():
            raise DrillError(f"the new cluster is not healthy: {trouble}")

    def start_load(self, kinds: Sequence[str] = KINDS) -> None:
        """Starts both workers, and a producer that adds jobs of these kinds at every node."""
        queues = [self._limit_a_queue() if kind == "limited" else kind for kind in kinds]
        self.start_workers(*queues)
        arguments = ["--rate", self.rate, "--nodes", *(node.address for node in self.nodes), "--queues", *queues]
        self.start_producer(self.python_program("producer", *arguments), kinds)

    def _limit_a_queue(self) -> str:
        """Sets a rate, well above the load, for a queue that the target coordinates. Returns the queue's name."""
        queue = self.target.coordinated_queue("limited")
        self.nodes[0].call("QCONF", "SET", queue, "rate", f"{10 * self.rate}/s")
        return queue

    def start_workers(
        self,
        *queues: str,
        languages: Sequence[str] = LANGUAGES,
        version: int = 1,
        at: DisqueNode | None = None,
        supervises_node: bool = False,
    ) -> list[Process]:
        """Starts one worker in each language, with the tasks of these queues. With `at`, they get no other address.

        Python always runs under `disque-worker`, and Node.js only with `supervises_node`.
        """
        packages = self.settings.packages
        node = packages.folder / "node_modules" / ".bin" / "disque-worker" if supervises_node else "node"
        commands: dict[str, list[object]] = {
            "python": [packages.program("disque-worker"), "incidents.programs.tasks:worker"],
            "node": [node, Path(__file__).parent / "programs" / "tasks.cjs"],
        }
        environment = self._application(queues, version, at)
        return [self.launch(self.program(f"{each}-worker", commands[each], environment)) for each in languages]

    def enqueuer(self, queue: str, *arguments: object, version: int = 1) -> Process:
        """Describes a program that enqueues tasks through the Python package. See programs/enqueue.py."""
        return self.python_program("enqueue", queue, *arguments, environment=self._application([queue], version))

    def _application(self, queues: Sequence[str], version: int, at: DisqueNode | None = None) -> dict[str, str]:
        return {
            "DRILL_NODES": ",".join(node.address for node in ([at] if at else self.nodes)),
            "DRILL_QUEUES": ",".join(queues),
            "DRILL_VERSION": str(version),
            "NODE_PATH": str(self.settings.packages.folder / "node_modules"),
        }

    def add_jobs(self, node: DisqueNode, queue: str, count: int, *options: Word) -> list[bytes]:
        """Adds jobs at one node, which then owns them, and returns their IDs. Their kind is the queue's name."""
        first = len(self.ledger.confirmed(queue))
        names, began = [f"{queue}-{first + number}" for number in range(count)], time.monotonic()
        with node.connect() as client:
            ids = client.pipeline(["ADDJOB", queue, body_of(name), 30_000, *options] for name in names)
        for name in names:
            self.recorder.add(name, began, node.port)
        return ids

    def consume(self, node: DisqueNode, queue: str) -> None:
        """Starts a worker that stays at one node. The packages' workers choose their node themselves."""
        is_over = threading.Event()
        self.cleanup.callback(is_over.set)

        def work() -> None:
            while not is_over.is_set():
                with contextlib.suppress(*REQUEST_ERRORS), node.connect() as client:
                    while not is_over.is_set():
                        jobs = client.call("GETJOB", "TIMEOUT", 5000, "COUNT", 100, "FROM", queue) or []
                        for _, _, body in jobs:
                            self.recorder.run(name_in(body))
                        client.acknowledge([job_id for _, job_id, _ in jobs])
                is_over.wait(0.05)

        threading.Thread(target=work, daemon=True).start()

    def queue_length(self, queue: str) -> int:
        return sum(node.call("QLEN", queue) for node in self.nodes)

    def failed_deliveries(self, queue: str) -> int:
        statistics = [fields(node.call("QSTAT", queue) or []) for node in self.nodes]
        return sum(each.get("nacked", 0) + each.get("timed-out", 0) for each in statistics)

    def expect_successors(self) -> None:
        """Requires the second task of each chain that was begun."""
        for name in self.ledger.confirmed("first"):
            self.ledger.expect_successor(name.replace("first", "second"), name)

    def wait_for_progress(self, remaining: Callable[[], int]) -> bool:
        """Waits as long as a count falls, however slow the machine is. Returns whether it has reached zero."""
        lowest = remaining()

        def has_fallen() -> bool:
            return remaining() < lowest

        while lowest > 0 and self.wait(has_fallen, self.recovery_seconds, pause=0.3):
            lowest = min(lowest, remaining())
            self.sleep(0.3)
        return lowest <= 0

    def wait_until_healthy(self) -> str | None:
        if self.wait(lambda: health.remaining_trouble(self.nodes) is None, self.recovery_seconds, pause=0.5):
            return None
        return health.remaining_trouble(self.nodes)

    def require_replicas(self, queue: str) -> None:
        """Fails the drill unless every node gets a replica of each job in a queue that has no worker."""

        def lacking() -> int:
            held = [node.job_ids("QUEUE", queue) for node in self.nodes]
            return len(set.union(*held) - set.intersection(*held))

        if not self.wait(lambda: lacking() == 0, self.recovery_seconds, pause=0.5):
            self.result.fail(Symptom.UNDER_REPLICATED, f"{lacking():,} jobs lack a replica")

    def require_owners(self, jobs: Sequence[tuple[DisqueNode, bytes]]) -> None:
        """Fails the drill unless each of these jobs, which nobody fetches, still waits only where it was added."""
        taken = 0
        for owner, job_id in jobs:
            replicas = {node: fields(node.call("SHOW", job_id) or []) for node in self.nodes}
            queued_at = [node for node, job in replicas.items() if job.get("state") == b"queued"]
            taken += queued_at != [owner] or any(job.get("additional-deliveries") for job in replicas.values())
        if taken:
            self.result.fail(Symptom.TAKEOVER, f"{taken} of {len(jobs)} waiting jobs changed their owner")

    @property
    def recovery_seconds(self) -> float:
        """How long the cluster may make no progress after an incident. It exceeds `cluster-node-timeout`."""
        return self.choose(full=60, short=25)

    @contextlib.contextmanager
    def incident(self, *causes: Condition, entry: DisqueNode | None = None, is_brief: bool = False) -> Iterator[None]:
        """`entry` is the node that the check asks. A brief incident may end before it is named."""
        if not causes:
            with super().incident():
                yield
            return
        self._watcher = watcher = Watcher(causes, self.nodes, entry or self.nodes[0])
        self.cleanup.callback(watcher.stop)
        with super().incident():
            yield
        watcher.stop()
        self.result.named_after, self.result.check_failed = dict(watcher.named_after), watcher.check_failed
        if (sources := watcher.unnamed_by()) and not is_brief:
            codes = " or ".join(cause.value for cause in causes)
            self.result.fail(Symptom.UNNAMED, f"no {codes} in {', '.join(sources)}")

    def _is_named(self) -> bool:
        return not (self._watcher and self._watcher.unnamed_by())

    def fetch_waiting_jobs(self) -> None:
        self.consume(self.nodes[0], WAITING)

    def finish(self) -> None:
        super().finish()
        self.bystanders.finish()

    def _settle(self) -> None:
        places = self._wait_for_jobs()
        self.result.lost = sum(place is Place.NOWHERE for place in places.values())
        symptoms = {Place.NOWHERE: Symptom.LOST, Place.DEAD_LETTERS: Symptom.DEAD_LETTERED}
        kinds: dict[Symptom, Counter[str]] = {}
        for name, place in places.items():
            kinds.setdefault(symptoms.get(place, Symptom.STALLED), Counter())[kind_of(name)] += 1
        for symptom, counts in kinds.items():
            self.result.fail(symptom, describe(counts))
        trouble = self.wait_until_healthy()
        self.result.is_clean = trouble is None
        if trouble:
            self.result.fail(Symptom.NOT_CLEARED, trouble)

    def _wait_for_jobs(self) -> dict[str, Place]:
        """Waits as long as jobs finish. Returns where those are that did not end as they should."""
        progress_at = time.monotonic()
        while missing := self.ledger.missing():
            self.wait(lambda: not self.ledger.missing(), CENSUS_AFTER_SECONDS, pause=0.3)
            # If tasks are repeated, the drill has failed, and the rest could take very long.
            is_repeating = sum(self.ledger.duplicates().values()) > self.allowed_duplicates
            if len(self.ledger.missing()) < len(missing) and not is_repeating:
                progress_at = time.monotonic()
                continue
            census = take_census(self.nodes)
            # The ledger is read after the census, so that a job which ends meanwhile does not count as lost.
            places = {name: census.place_of(name, self.ledger.predecessors.get(name)) for name in self.ledger.missing()}
            if len(places) < len(missing) and not is_repeating:
                progress_at = time.monotonic()
            pending = {name for name, place in places.items() if place in (Place.QUEUE, Place.WORKER)}
            if not pending or time.monotonic() - progress_at > self.recovery_seconds:
                expected = {name for name in places if kind_of(name) == CULPRIT and places[name] is Place.DEAD_LETTERS}
                return {name: place for name, place in places.items() if name not in expected}
            leases = [census.leases[name] for name in pending if name in census.leases]
            if any(node.outages for node in self.nodes) and len(leases) <= max(WORKER_SLOTS, self.allowed_duplicates):
                self._end_leases(leases)
        return {}

    def _end_leases(self, leases: Sequence[tuple[DisqueNode, bytes]]) -> None:
        """Requeues jobs that a failing node sent to a worker that had left. They would return after five minutes."""
        for node, job_id in leases:
            node.call("ENQUEUE", job_id)
        if leases:
            self.result.notes.append(f"{len(leases)} jobs were leased to a lost connection, and were requeued early")
