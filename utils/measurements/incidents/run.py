"""One run of a drill: its processes, its ledger, and the counts and times that are the same for every server."""

import contextlib
import itertools
import math
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from .disk import Disk
from .health import Condition
from .ledger import FOLDER_VARIABLE, LEDGER_FILE, Add, Ledger, Recorder, kind_of
from .node import Node, Period
from .packages import Packages
from .processes import DrillError, Process
from .result import Result, Symptom, Timing

POLL_SECONDS = 0.05
SETUP_SECONDS = 120
# A cluster may take so long to notice a fault, and a node to catch up after one. Adds meanwhile are not judged.
REACTION_SECONDS = 2
# Jobs that were delivered so shortly before a fault may run again (docs/reference/timing.md, "A lost node").
UNANNOUNCED_LEASE_SECONDS = 2
# The default concurrency of the Python and the Node.js worker together.
WORKER_SLOTS = 20
# The kind of the jobs that wait at the target when the fault begins.
WAITING = "waiting"
WAITING_JOBS = 20


@dataclass(frozen=True)
class Settings:
    programs: Path
    packages: Packages
    nats_server: str
    is_short: bool
    has_bystanders: bool = False


class Run[N: Node]:
    """A drill starts the cluster, causes an incident, and ends it. The caller then calls `finish`."""

    def __init__(self, settings: Settings, folder: Path, ports: Sequence[int], result: Result) -> None:
        self.settings = settings
        self.folder = folder
        self.result = result
        self.cleanup = contextlib.ExitStack()
        (folder / LEDGER_FILE).touch()
        self.recorder = Recorder(folder)
        self.ledger = Ledger(folder)
        self.nodes: list[N] = []
        self.allowed_duplicates = 0
        # Jobs per second of each kind in the steady load.
        self.rate = self.choose(full=20, short=5)
        self._ports = iter(ports)
        self.client_ports = [self.take_port() for _ in range(3)]
        self._processes: list[Process] = []
        self._producer: Process | None = None
        self._kinds: Sequence[str] = ()
        self._calm: Period | None = None
        self._incident: Period | None = None
        self._grace_seconds = 0
        self._expected_refusals: list[Period] = []
        self._has_waiting_jobs = False

    @property
    def target(self) -> N:
        """The node that a fault hits."""
        return self.nodes[-1]

    def choose[T](self, *, full: T, short: T) -> T:
        return short if self.settings.is_short else full

    def start(self) -> None:
        """Starts three nodes and a steady load, measures the calm cluster, and leaves some jobs at the target."""
        raise NotImplementedError

    def fetch_waiting_jobs(self) -> None:
        """Lets a worker at a healthy node begin to fetch the jobs that wait at the target."""
        raise NotImplementedError

    def _settle(self) -> None:
        """Waits until the remaining jobs have run, and records those that do not."""
        raise NotImplementedError

    def mount_disk(self) -> Disk:
        """Gives the target a file system of its own. Call this before the cluster starts."""
        disk = Disk(self.node_folder(2))
        self.cleanup.callback(disk.close)
        return disk

    def node_folder(self, number: int) -> Path:
        return self.folder / f"node{number}"

    def take_port(self) -> int:
        return next(self._ports)

    def launch(self, process: Process) -> Process:
        self._processes.append(process)
        self.cleanup.callback(process.kill)
        process.start()
        return process

    def program(self, name: str, words: Sequence[object], environment: Mapping[str, str] | None = None) -> Process:
        """Describes a program that writes to the ledger."""
        return Process(words, self.folder / f"{name}.log", {FOLDER_VARIABLE: str(self.folder), **(environment or {})})

    def python_program(self, module: str, *arguments: object, environment: Mapping[str, str] | None = None) -> Process:
        words = [self.settings.packages.program("python"), "-m", f"incidents.programs.{module}", *arguments]
        return self.program(module, words, environment)

    def complete(self, process: Process, seconds: float = 600) -> None:
        """Runs a program to its end."""
        self.cleanup.callback(process.kill)
        process.start()
        self.require(lambda: process.exit_code() is not None, f"the end of {process.log.stem}", seconds)
        if process.exit_code() != 0:
            raise DrillError(f"{process.log.stem} failed: {process.last_output()}")
        process.kill()

    def wait(self, is_done: Callable[[], object], seconds: float, pause: float = POLL_SECONDS) -> bool:
        """Returns whether `is_done` came true in time. Meanwhile it restarts or reports programs that exit."""
        deadline = time.monotonic() + seconds
        while not is_done():
            for process in self._processes:
                if (code := process.exit_code()) is None:
                    continue
                if not process.restarts:
                    raise DrillError(f"{process.log.stem} exited with {code}: {process.last_output()}")
                process.start()
            if time.monotonic() > deadline:
                return False
            time.sleep(pause)
        return True

    def require(self, is_done: Callable[[], object], what: str, seconds: float = SETUP_SECONDS) -> None:
        if not self.wait(is_done, seconds):
            raise DrillError(f"waited {seconds:.0f} s in vain for {what}")

    def sleep(self, seconds: float) -> None:
        self.wait(lambda: False, seconds)

    def restart(self, node: N) -> None:
        node.process.start()
        self.require(node.is_ready, f"the start of {node.folder.name}")

    def start_producer(self, producer: Process, kinds: Sequence[str]) -> None:
        """Starts the steady load, and keeps the cluster calm for a while to have times to compare with."""
        self._producer, self._kinds = self.launch(producer), kinds

        def every_kind_has_run() -> bool:
            self.ledger.refresh()
            return all(kind in self.ledger.run_times for kind in kinds)

        self.require(every_kind_has_run, "the first job of each kind")
        began = time.monotonic()
        self.sleep(self.choose(full=60, short=4))
        self._calm = Period(began, time.monotonic())

    def allow_duplicates_of_one_fault(self) -> None:
        self.allowed_duplicates += UNANNOUNCED_LEASE_SECONDS * self.rate * len(self._kinds) + WORKER_SLOTS

    @contextlib.contextmanager
    def outage(self, node: N) -> Iterator[None]:
        """Marks a node as down or sick. Its own refusals and delays meanwhile are not held against the cluster."""
        period = Period(time.monotonic())
        node.outages.append(period)
        yield
        period.end = time.monotonic() + REACTION_SECONDS

    @contextlib.contextmanager
    def refusals_expected(self) -> Iterator[None]:
        began = time.monotonic()
        yield
        self._expected_refusals.append(Period(began, time.monotonic()))

    @contextlib.contextmanager
    def incident(self, *causes: Condition) -> Iterator[None]:
        """Marks the period whose times are compared with the calm ones. The server should name one of `causes`."""
        self._incident = Period(time.monotonic())
        yield
        self._incident.end = time.monotonic()

    @contextlib.contextmanager
    def fault(self, *causes: Condition) -> Iterator[None]:
        """Marks an incident in which the target is down or sick. Its outage lasts until the cluster has recovered."""
        self.allow_duplicates_of_one_fault()
        self._grace_seconds = REACTION_SECONDS
        self.target.outages.append(Period(time.monotonic()))
        with self.incident(*causes):
            yield

    def hold(self, meanwhile: Callable[[], object] = lambda: None) -> None:
        """Lets the fault last, and calls `meanwhile` repeatedly.

        The fault lasts longer until its cause is named and a waiting job is delivered, so that a slow machine raises
        these times instead of failing the drill.
        """
        assert self._incident, "no incident has begun"
        began = self._incident.start
        if self._has_waiting_jobs:
            self.fetch_waiting_jobs()
        shortest, longest = self.choose(full=(30, 45), short=(8, 20))

        def is_long_enough() -> bool:
            meanwhile()
            self.ledger.refresh()
            is_delivered = WAITING in self.ledger.run_times or not self._has_waiting_jobs
            return time.monotonic() - began > shortest and is_delivered and self._is_named()

        self.wait(is_long_enough, longest - (time.monotonic() - began))
        if self._has_waiting_jobs:
            self.result.first_job = min(self.ledger.run_times.get(WAITING, [math.inf])) - began

    def _is_named(self) -> bool:
        return True

    def wait_until_healthy(self) -> str | None:
        """Returns the trouble that the cluster still reports after the time that it has to recover."""
        return None

    def finish(self) -> None:
        for outage in self.target.outages:
            if math.isinf(outage.end):
                self.wait_until_healthy()
                outage.end = time.monotonic() + REACTION_SECONDS
        if self._producer:
            # The load goes on for a moment, to show that every node takes jobs again.
            self.sleep(REACTION_SECONDS + self.choose(full=10, short=1))
            load_ended = time.monotonic()
            self._producer.stop()
        self._settle()
        self.ledger.refresh()
        self.result.jobs = self.ledger.job_count()
        self._count_duplicates()
        self._count_refusals()
        if self._producer and self._incident:
            self.result.timings = {kind: self._timing(kind, load_ended) for kind in self._kinds}

    def _count_duplicates(self) -> None:
        duplicates = self.ledger.duplicates()
        self.result.duplicates = total = sum(duplicates.values())
        if total > self.allowed_duplicates:
            self.result.fail(Symptom.DUPLICATED, f"{describe(duplicates)}; {self.allowed_duplicates} are allowed")

    def _count_refusals(self) -> None:
        errors = Counter(add.error for add in self.ledger.adds if add.error and self._is_judged(add))
        if errors:
            self.result.fail(Symptom.REFUSED, describe(errors))

    def _is_judged(self, add: Add) -> bool:
        """Whether the add went to a healthy node, and not in the first moments of a fault."""
        ended = add.began + add.seconds
        outages = [period for node in self.nodes if node.port == add.port for period in node.outages]
        if any(add.began <= period.end and period.start <= ended for period in outages + self._expected_refusals):
            return False
        if self._incident and self._grace_seconds:
            return ended < self._incident.start or self._incident.start + self._grace_seconds <= add.began
        return True

    def _timing(self, kind: str, load_ended: float) -> Timing:
        assert self._calm and self._incident
        adds = [add for add in self.ledger.adds if kind_of(add.name) == kind and self._is_judged(add)]
        calm, during = (
            sorted(add.seconds for add in adds if period.start <= add.began < period.end)
            for period in (self._calm, self._incident)
        )
        began = self._incident.start
        runs = sorted(at for at in self.ledger.run_times[kind] if began < at < load_ended)
        gap = max(later - earlier for earlier, later in itertools.pairwise([began, *runs, load_ended]))
        return Timing(p99(calm), p99(during), len(during), gap)


def p99(ascending: Sequence[float]) -> float:
    return ascending[math.ceil(0.99 * len(ascending)) - 1] if ascending else math.nan


def describe(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{count:,} × {what}" for what, count in Counter(counts).most_common(4))
