"""The cluster is healthy, and the application is not."""

import json
import time

from ..census import take_census
from ..disque_run import CULPRIT, LANGUAGES, DisqueRun
from ..programs import ATTEMPTS, SERVICE_DOWN_FILE, SERVICE_ERROR
from ..registry import drill
from ..result import Symptom

EACH_LANGUAGE: dict[str, object] = {language: language for language in LANGUAGES}


@drill(variants={"tasks": "backlog", "chains": "first"})
def night(run: DisqueRun, queue: str) -> None:
    """The workers are down while a backlog grows to twice the memory, so that it spills. Then they catch up."""
    limit, padding = run.choose(full=32 << 20, short=8 << 20), "x" * run.choose(full=4000, short=16_000)
    run.start_cluster("--maxmemory", limit)
    run.start_load(["plain"])
    with run.incident():
        run.complete(run.enqueuer(queue, 2 * limit // len(padding), "--arguments", json.dumps({"padding": padding})))
        run.expect_successors()
        began = time.monotonic()
        run.start_workers(queue, "second")
        if run.wait_for_progress(lambda: len(run.ledger.missing(queue)) + len(run.ledger.missing("second"))):
            run.result.notes.append(f"the workers caught up in {time.monotonic() - began:.0f} s")


@drill()
def service_down(run: DisqueRun) -> None:
    """A service is down, so every task fails with a stack trace until it is a dead letter. Then all are redriven."""
    run.start_cluster()
    run.start_load(["plain"])
    run.complete(run.enqueuer("call", run.choose(full=2000, short=200)))
    fail_and_redrive(run)


def fail_and_redrive(run: DisqueRun) -> None:
    """Lets all tasks that wait in the queue `call` fail, checks their dead letters, and redrives them."""
    names = run.ledger.confirmed("call")
    flag = run.folder / SERVICE_DOWN_FILE
    flag.touch()
    with run.incident():
        run.start_workers("call")
        expect_dead_letters(run, "call", len(names))
        errors = take_census(run.nodes).dead_letters
        if unreadable := sum(f"{SERVICE_ERROR} for {name}" not in error for name, error in errors.items()):
            run.result.fail(Symptom.MISLEADING, f"{unreadable:,} of {len(errors):,} dead letters lack their exception")
        flag.unlink()
        if error := run.nodes[0].error_of("MOVE", "call.dead"):
            run.result.fail(Symptom.REFUSED, f"MOVE: {error}")
        run.wait_for_progress(lambda: len(run.ledger.missing("call")))


def expect_dead_letters(run: DisqueRun, queue: str, count: int) -> None:
    """Waits as long as the failing tasks of a queue use up their attempts. They must then be dead letters."""

    def alive() -> int:
        return max(0, count - run.queue_length(f"{queue}.dead"))

    def remaining_steps() -> int:
        """Falls with every dead letter, and with every failure as long as the tasks should have attempts left."""
        tasks = alive()
        return tasks + max(0, ATTEMPTS * count - run.failed_deliveries(queue)) if tasks else 0

    run.require(lambda: run.failed_deliveries(queue), "the first failure")
    if not run.wait_for_progress(remaining_steps):
        failures = f"{run.failed_deliveries(queue):,} failures, with a limit of {ATTEMPTS} each"
        run.result.fail(Symptom.STALLED, f"{alive():,} of {count:,} tasks are no dead letters after {failures}")


@drill()
def rolling_deploy(run: DisqueRun) -> None:
    """New producers enqueue a new task, and a new argument of an old one, before the workers are replaced in turn."""
    count = run.choose(full=500, short=100)
    run.start_cluster()
    run.start_load(["plain"])
    old_workers = run.start_workers("greet")
    run.complete(run.enqueuer("greet", count))
    run.wait_for_progress(lambda: len(run.ledger.missing("greet")))
    new_argument = ["--arguments", json.dumps({"locale": "de"})]
    with run.incident():
        for step, (language, old_worker) in enumerate(zip(LANGUAGES, old_workers, strict=True), start=1):
            run.complete(run.enqueuer("greet", count, "--first", step * count, *new_argument, version=2))
            run.complete(run.enqueuer("farewell", count, "--first", step * count, version=2))
            run.sleep(run.choose(full=15, short=2))
            old_worker.stop()
            run.start_workers("greet", "farewell", languages=[language], version=2)


@drill(variants=EACH_LANGUAGE)
def hung_tasks(run: DisqueRun, language: str) -> None:
    """Tasks with a time limit hang, more often than the worker has slots. Only they may become dead letters."""
    # Only `disque-worker` can stop code that ignores its time limit.
    run_culprits(run, language, "hang", culprits=6, supervises_node=True)


@drill(variants=EACH_LANGUAGE)
def crashing_tasks(run: DisqueRun, language: str) -> None:
    """A task kills its worker's process at each attempt. Only this task may become a dead letter."""
    run_culprits(run, language, "crash", culprits=1)


def run_culprits(run: DisqueRun, language: str, queue: str, culprits: int, supervises_node: bool = False) -> None:
    """Runs tasks that never succeed beside good ones, and more good ones after them."""
    neighbours = 7
    run.start_cluster()
    run.complete(run.enqueuer(queue, culprits, "--kind", CULPRIT))
    run.complete(run.enqueuer("slow", neighbours))
    # A process that ends between a handler and its acknowledgement runs that task again.
    run.allowed_duplicates = 2 * neighbours
    [worker] = run.start_workers(queue, "slow", languages=[language], supervises_node=supervises_node)
    worker.restarts = True
    expect_dead_letters(run, queue, culprits)
    run.complete(run.enqueuer("slow", neighbours, "--first", neighbours))
