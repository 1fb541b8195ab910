"""Prints the results of the drills as Markdown."""

import math
from collections.abc import Sequence

from .comparison import Regression
from .expected import known_defects
from .result import Observations, Result, Symptom


def unexpected_symptoms(result: Result) -> list[Symptom]:
    """What NATS does fails no run, unless it keeps the drill from being carried out."""
    if result.server != "disque":
        return [symptom for symptom in result.failures if symptom is Symptom.ERROR]
    return [symptom for symptom in result.failures if symptom not in known_defects(result.drill)]


def verdict(result: Result) -> str:
    if result.skipped:
        return f"skipped: needs {result.skipped}"
    if result.server == "baseline":
        return ", ".join(["not judged", *(symptom.value for symptom in result.failures)])
    if unexpected := unexpected_symptoms(result):
        return "FAILED: " + ", ".join(symptom.value for symptom in unexpected)
    if result.server != "disque":
        return "not judged"
    return "expected: " + ", ".join(symptom.value for symptom in result.failures) if result.failures else "ok"


def print_report(results: Sequence[Result]) -> None:
    print("\n## Drills\n")
    header = ["drill", "jobs", "lost", "duplicates per 10,000", "first job, s", "cause named, s", "clean", "verdict"]
    _print_table(header, [_summary_row(result) for result in results])
    timed = [result for result in results if result.timings]
    if timed:
        print("\n## Producers at healthy nodes, and deliveries\n")
        header = ["drill", "kind", "calm p99, ms", "incident p99, ms", "ratio", "adds", "longest gap, s"]
        _print_table(header, [row for result in timed for row in _timing_rows(result)])
    if observed := [result for result in results if result.bystanders]:
        print("\n## Bystanders: longest pauses, and violations among checks\n")
        rows = [[result.drill, *map(_bystander_cell, result.bystanders.values())] for result in observed]
        _print_table(["drill", *observed[0].bystanders], rows)
    if details := [line for result in results for line in _details(result)]:
        print("\n## Details\n", *details, sep="\n")


def print_regressions(regressions: Sequence[Regression], baselines: Sequence[Result]) -> None:
    print("\n## Worse than the baseline\n")
    rows = [
        [each.drill, each.cell, f"{round(each.before, 1):,}", f"{round(each.after, 1):,}", "FAILED" * each.is_judged]
        for each in regressions
    ]
    _print_table(["drill", "cell", "baseline", "this build", "verdict"], rows)
    for baseline in baselines:
        if baseline.jobs is None:
            print(f"\n{baseline.drill} has no baseline: {baseline.failures.get(Symptom.ERROR) or verdict(baseline)}")


def _title(result: Result) -> str:
    return result.drill if result.server == "disque" else f"{result.drill} (NATS)"


def _summary_row(result: Result) -> list[str]:
    counts = ["", "", ""]
    if result.jobs and result.lost is not None and result.duplicates is not None:
        counts = [f"{result.jobs:,}", f"{result.lost:,}", f"{10_000 * result.duplicates / result.jobs:,.0f}"]
    first_job = {None: "", math.inf: "none"}.get(result.first_job)
    if first_job is None:
        first_job = f"{result.first_job:.2f}"
    clean = {None: "", True: "yes", False: "no"}[result.is_clean]
    return [_title(result), *counts, first_job, _naming(result), clean, verdict(result)]


def _naming(result: Result) -> str:
    if result.named_after is None:
        return ""
    named = ", ".join(f"{source} {seconds:.1f}" for source, seconds in sorted(result.named_after.items()))
    return named or ("no code; check exits 1" if result.check_failed else "no")


def _timing_rows(result: Result) -> list[list[str]]:
    rows = []
    for kind, timing in result.timings.items():
        times = [1000 * timing.calm_p99, 1000 * timing.incident_p99, timing.incident_p99 / timing.calm_p99]
        cells = ["" if math.isnan(time) else f"{time:,.1f}" for time in times]
        rows.append([_title(result), kind, *cells, f"{timing.incident_adds:,}", f"{timing.longest_gap:.1f}"])
    return rows


def _bystander_cell(seen: Observations) -> str:
    cell = f"{seen.violations:,}/{seen.checks:,}" if seen.longest_pause is None else f"{seen.longest_pause:.1f} s"
    return f"{cell}, errors: {seen.errors:,}" if seen.errors else cell


def _details(result: Result) -> list[str]:
    lines = [f"- {_title(result)}: {note}" for note in result.notes]
    for symptom, detail in result.failures.items():
        defect = known_defects(result.drill).get(symptom) if result.server == "disque" else None
        lines.append(f"- {_title(result)}, {symptom.value}: {detail}" + (f" (known: {defect})" if defect else ""))
    return lines


def _print_table(header: list[str], rows: list[list[str]]) -> None:
    widths = [max(map(len, column)) for column in zip(header, *rows, strict=True)]
    for row in (header, ["-" * width for width in widths], *rows):
        print("| " + " | ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)) + " |")
