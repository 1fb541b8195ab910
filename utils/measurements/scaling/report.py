"""Compares the two sizes of a scenario with the bounds, and formats the table."""

from dataclasses import dataclass

from .frame import Sample

MAX_GROWTH = 1.5
MAX_ITERATION_MS = 10
# Below this much CPU for the larger size, the ratio is mostly noise.
MIN_CPU_SECONDS = 0.02

COLUMNS = ["Scenario", "Items", "CPU µs per item", "Growth", "Longest iteration, ms", "Messages", "RSS, MB", "Misses"]
HEADER = f"| {' | '.join(COLUMNS)} |\n| --- {'| --: ' * (len(COLUMNS) - 2)}| --- |"


@dataclass
class Row:
    cells: list[str]
    misses: list[str]

    def __str__(self) -> str:
        return f"| {' | '.join(self.cells)} | {'; '.join(self.misses)} |"


def compare(name: str, small: list[Sample], large: list[Sample]) -> list[Row]:
    return [_row(name, pair) for pair in zip(small, large, strict=True)]


def failure(name: str, error: Exception) -> Row:
    return Row([name, *[""] * (len(COLUMNS) - 2)], [f"failed: {error}"])


def _row(name: str, pair: tuple[Sample, Sample]) -> Row:
    per_item = [sample.cpu_seconds * 1e6 / max(sample.items, 1) for sample in pair]
    growth, large = per_item[1] / max(per_item[0], 1e-9), pair[1]
    misses = list(dict.fromkeys(pair[0].misses + large.misses))
    if growth > MAX_GROWTH and large.cpu_seconds >= MIN_CPU_SECONDS:
        misses.append("growth")
    if not large.large_reply and max(sample.longest_iteration_ms for sample in pair) > MAX_ITERATION_MS:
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
