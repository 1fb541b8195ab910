"""Runs each drill in a process of its own, within a time limit, and cleans up after it."""

import itertools
import multiprocessing
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Generator, Sequence
from dataclasses import dataclass
from multiprocessing.connection import Connection, wait
from multiprocessing.process import BaseProcess
from pathlib import Path

from servers import free_port

from . import disk, network_run
from .disque_run import DisqueRun
from .nats_run import NatsRun
from .processes import DrillError
from .registry import Drill
from .result import Result, Symptom
from .run import Settings

ENDING_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
# For each of three nodes: clients, HTTP, and the bus behind a proxy.
PORTS_PER_DRILL = 9
# A drill that has not cleaned up so long after SIGTERM is killed.
CLEANUP_SECONDS = 30


@dataclass(frozen=True)
class Plan:
    drill: Drill
    server: str
    settings: Settings
    # The folder in which the logs and the ledger are kept, if any.
    logs: Path | None


def exit_on_signals() -> None:
    """Turns the first signal into SystemExit, and ignores later ones so that they cannot interrupt the cleanup."""

    def handle(number: int, _: object) -> None:
        _ignore_signals()
        sys.exit(128 + number)

    for number in ENDING_SIGNALS:
        signal.signal(number, handle)


def _ignore_signals() -> None:
    # Unlike SIG_IGN, a handler is not inherited by the programs that this process starts.
    for number in (*ENDING_SIGNALS, signal.SIGALRM):
        signal.signal(number, lambda *_: None)


def run_all(plans: Sequence[Plan], parallel: int) -> Generator[Result]:
    """Yields each result when its drill ends."""
    context = multiprocessing.get_context("fork")
    waiting = iter(plans)
    running: dict[Connection, tuple[Plan, BaseProcess]] = {}
    try:
        while True:
            for plan in itertools.islice(waiting, parallel - len(running)):
                receiver, sender = context.Pipe(duplex=False)
                # The ports are chosen here, so that no drill can take those of a node that another has stopped.
                ports = [free_port() for _ in range(PORTS_PER_DRILL)]
                child: BaseProcess = context.Process(target=_report, args=(plan, ports, sender))
                child.start()
                sender.close()
                running[receiver] = (plan, child)
            if not running:
                return
            ready = wait(list(running))
            for receiver in [each for each in running if each in ready]:
                plan, child = running[receiver]
                try:
                    result = receiver.recv()
                except EOFError:
                    result = Result(plan.drill.name, plan.server, failures={Symptom.ERROR: "its process was ended"})
                child.join()
                del running[receiver]
                yield result
    finally:
        for _, child in running.values():
            child.terminate()
        for _, child in running.values():
            child.join(CLEANUP_SECONDS)
            child.kill()


def _report(plan: Plan, ports: list[int], sender: Connection) -> None:
    result = Result(plan.drill.name, plan.server)
    result.skipped = disk.missing_requirement() if plan.drill.needs_disk else None
    if plan.drill.needs_network:
        result.skipped = result.skipped or network_run.missing_requirement(plan.settings)
    if not result.skipped:
        began = time.monotonic()
        with tempfile.TemporaryDirectory(prefix="disque-drill-") as folder:
            _perform(plan, Path(folder).resolve(), ports, result)
        result.seconds = time.monotonic() - began
    sender.send(result)


def _perform(plan: Plan, folder: Path, ports: list[int], result: Result) -> None:
    limit = 400 if plan.settings.is_short else 1500

    def time_out(*_: object) -> None:
        raise DrillError(f"the drill did not end within {limit} s")

    disque_run = network_run.NetworkRun if plan.drill.needs_network else DisqueRun
    run = (NatsRun if plan.server == "nats" else disque_run)(plan.settings, folder, ports, result)
    signal.signal(signal.SIGALRM, time_out)
    signal.alarm(limit)
    try:
        plan.drill.body(run)
        run.finish()
    except DrillError as error:
        result.fail(Symptom.ERROR, str(error))
    except Exception as error:
        traceback.print_exc()
        result.fail(Symptom.ERROR, repr(error))
    finally:
        _ignore_signals()
        run.cleanup.close()
        if plan.logs:
            kept = plan.logs / f"{plan.drill.name}.{plan.server}"
            kept.mkdir(parents=True, exist_ok=True)
            for path in [*folder.glob("*.log"), *folder.glob("*.jsonl")]:
                shutil.copy(path, kept)
