"""The wall clock of one node is wrong, and is then corrected."""

import time
from datetime import datetime

from ..health import Condition
from ..network_run import NetworkRun
from ..node import fields
from ..registry import drill
from ..result import Symptom

# There are so many that each node is likely to run some.
SCHEDULES = [f"tick.{number}" for number in range(12)]
TOLERANCE_SECONDS = 3
# A clock that was ahead may silence a schedule for a minute (docs/reference/timing.md, "Clocks").
SILENCE_SECONDS = 60 + TOLERANCE_SECONDS


@drill(network=True, variants={"fast": 300, "slow": -300})
def clock_corrected(run: NetworkRun, ahead_seconds: int) -> None:
    """A node starts five minutes off, and its clock is corrected. AT and schedules must follow within seconds."""
    run.set_clock(2, ahead_seconds)
    run.start_cluster()
    run.start_load()
    with run.incident(Condition.CLOCK_SKEW):
        run.hold()
    run.set_clock(2, 0)
    run.sleep(TOLERANCE_SECONDS)
    set_schedules(run)
    run.consume(run.nodes[0], "timed")
    wall_time = int(time.time()) + 2 * TOLERANCE_SECONDS
    due = time.monotonic() + wall_time - time.time()
    run.add_jobs(run.target, "timed", 1, "AT", wall_time)
    run.sleep(due + TOLERANCE_SECONDS - time.monotonic())
    if run.ledger.missing("timed"):
        run.result.fail(Symptom.MISTIMED, f"a job had not run {TOLERANCE_SECONDS} s after its AT time")
    elif (early := due - run.ledger.run_times["timed"][0]) > 1:
        run.result.fail(Symptom.MISTIMED, f"a job ran {early:.0f} s before its AT time")
    require_ticks(run, TOLERANCE_SECONDS)
    # QPURGE and QBIND keep the time of a node's start, so the check demands a restart.
    restart_target(run)


@drill(network=True)
def clock_ahead(run: NetworkRun) -> None:
    """A node's clock is an hour ahead for some seconds, in which it restarts. All schedules must tick afterwards."""
    run.set_clock(2, 0)
    run.start_cluster()
    run.start_load()
    set_schedules(run)
    run.set_clock(2, 3600)
    with run.incident(Condition.CLOCK_SKEW):
        restart_target(run)
        run.hold()
    run.set_clock(2, 0)
    run.sleep(TOLERANCE_SECONDS)
    require_ticks(run, SILENCE_SECONDS)
    restart_target(run)
    require_ticks(run, SILENCE_SECONDS)


def restart_target(run: NetworkRun) -> None:
    with run.outage(run.target):
        run.target.process.stop()
        run.restart(run.target)


def set_schedules(run: NetworkRun) -> None:
    for name in SCHEDULES:
        run.nodes[0].call("CRON", "SET", name, "EVERY", "1s", "QUEUE", name, "BODY", "x")


def require_ticks(run: NetworkRun, seconds: float) -> None:
    """Fails the drill unless each schedule adds a job within this time, and expects its next tick at the right time."""
    began, lengths = time.monotonic(), {name: run.queue_length(name) for name in SCHEDULES}

    def count_silent() -> int:
        return sum(run.queue_length(name) <= length for name, length in lengths.items())

    if run.wait(lambda: not count_silent(), seconds, pause=1):
        run.result.notes.append(f"all schedules ticked within {time.monotonic() - began:.0f} s")
    else:
        run.result.fail(Symptom.MISTIMED, f"{count_silent()} of {len(SCHEDULES)} schedules were silent for {seconds} s")
    dates = [fields(run.target.call("CRON", "GET", name))["next-run"].decode() for name in SCHEDULES]
    next_ticks = [datetime.strptime(date, "%Y-%m-%dT%H:%M:%S%z").timestamp() for date in dates]
    if (error := max(abs(tick - time.time()) for tick in next_ticks)) > TOLERANCE_SECONDS:
        run.result.fail(Symptom.MISTIMED, f"a schedule's next tick is off by {error:.0f} s")
