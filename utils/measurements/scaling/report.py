"""Compares the two sizes of a scenario with the bounds, and formats the table."""

from dataclasses import dataclass, replace

from .frame import Sample

# Below this much CPU for the larger size, the ratio is mostly noise.
MIN_CPU_SECONDS = 0.02

COLUMNS = ["Scenario", "Items", "CPU µs per item", "Growth", "Longest iteration, ms", "Messages", "RSS, MB", "Misses"]
HEADER = f"| {' | '.join(COLUMNS)} |\n| --- {'| --: ' * (len(COLUMNS) - 2)}| --- |"

# For each try of one size, the samples of its steps.
Tries = list[list[Sample]]


@dataclass
class Row:
    cells: list[str]
    misses: list[str]

    def __str__(self) -> str:
        return f"| {' | '.join(self.cells)} | {'; '.join(self.misses)} |"


def compare(name: str, small: Tries, large: Tries) -> list[Row]:
    return [_row(name, pair) for pair in zip(_best(small), _best(large), strict=True)]


def failure(name: str, error: Exception) -> Row:
    return Row([name, *[""] * (len(COLUMNS) - 2)], [f"failed: {error}"])


def _best(tries: Tries) -> list[Sample]:
    """Takes the lowest costs of each step, since a busy machine only adds to them. Keeps the misses of all tries."""
    return [
        replace(
            step[0],
            cpu_seconds=min(sample.cpu_seconds for sample in step),
            longest_iteration_ms=min(sample.longest_iteration_ms for sample in step),
            messages=min(sample.messages for sample in step),
            misses=[miss for sample in step for miss in sample.misses],
            overruns=min((sample.overruns for sample in step), key=len),
        )
        for step in zip(*tries, strict=True)
    ]


def _row(name: str, pair: tuple[Sample, Sample]) -> Row:
    per_item = [sample.cpu_seconds * 1e6 / max(sample.items, 1) for sample in pair]
    growth, large = per_item[1] / max(per_item[0], 1e-9), pair[1]
    misses = list(dict.fromkeys(miss for sample in pair for miss in sample.misses + sample.overruns))
    if growth > large.max_growth and large.cpu_seconds >= MIN_CPU_SECONDS:
        misses.append("growth")
    if any(sample.longest_iteration_ms > sample.max_iteration_ms for sample in pair):
        misses.append("stall")
    cells = [
        f"{name} {large.step}".strip(),
        " / ".join(f"{sample.items:,}" for sample in pair),
        " / ".join(f"{micros:,.2f}" for micros in per_item),
        f"{growth:.2f}",
        " / ".join(f"{'~' * sample.is_wall_time}{sample.longest_iteration_ms:,.1f}" for sample in pair),
        " / ".join(f"{sample.messages:,}" for sample in pair),
        " / ".join(f"{sample.peak_rss / 1e6:,.0f}" for sample in pair),
    ]
    return Row(cells, misses)
