"""Finds the cells of a drill's result that are worse than those of a baseline, such as the last release."""

from dataclasses import dataclass

from .result import Result
from .run import WORKER_SLOTS

# Two runs of one build differ. So a cell is worse only if it exceeds this multiple of the baseline's, plus a margin.
FACTOR = 2
MARGIN_SECONDS = 1
MARGIN_P99_MS = 100
MARGIN_ERRORS = 5


@dataclass(frozen=True)
class Cell:
    value: float | None
    margin: float
    # Whether a worse value fails the run. Times, and what the manual allows, are only printed.
    is_judged: bool = False


@dataclass(frozen=True)
class Regression:
    drill: str
    cell: str
    before: float
    after: float
    is_judged: bool


def regressions(baseline: Result, result: Result) -> list[Regression]:
    """Leaves out the cells that either run lacks."""
    earlier = {name: cell.value for name, cell in _cells(baseline).items() if cell.value is not None}
    return [
        Regression(result.drill, name, earlier[name], cell.value, cell.is_judged)
        for name, cell in _cells(result).items()
        if name in earlier and cell.value is not None and cell.value > FACTOR * earlier[name] + cell.margin
    ]


def _cells(result: Result) -> dict[str, Cell]:
    cells = {
        "lost": Cell(result.lost, 0, is_judged=True),
        "duplicates": Cell(result.duplicates, WORKER_SLOTS, is_judged=True),
        "first job, s": Cell(result.first_job, MARGIN_SECONDS),
    }
    for source, seconds in (result.named_after or {}).items():
        cells[f"named by {source}, s"] = Cell(seconds, MARGIN_SECONDS)
    for kind, timing in result.timings.items():
        cells[f"{kind}: incident p99, ms"] = Cell(1000 * timing.incident_p99, MARGIN_P99_MS)
        cells[f"{kind}: longest gap, s"] = Cell(timing.longest_gap, MARGIN_SECONDS)
    for name, seen in result.bystanders.items():
        # A violation without an excuse has already failed its drill.
        cells[f"{name}: violations"] = Cell(seen.violations, 0)
        # A bystander retries every second, so this is more a time than a count.
        cells[f"{name}: errors"] = Cell(seen.errors, MARGIN_ERRORS)
        cells[f"{name}: longest pause, s"] = Cell(seen.longest_pause, MARGIN_SECONDS)
    return cells
