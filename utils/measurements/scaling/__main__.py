"""Runs each feature at N and 10 N items against real servers, and flags costs that do not follow the work.

  utils/measure scaling [--server PATH] [--scale FACTOR] [--tries N] [--list] [FILTER ...]

A FILTER selects the scenarios whose names contain it. Each row shows both sizes: CPU per item and bus messages of all
nodes together, the longest event loop iteration of any node in CPU time, and the peak resident memory of the largest
node. Servers without DEBUG LOOP-CPU report wall time for the iteration, marked with ~.

A row is flagged if CPU per item grows more than 1.5 times, if an iteration takes longer than the manual says
(usually 10 ms), or if it misses a bound of its scenario. The exit status is then 1. Other programs raise even CPU
times, so a flagged scenario is repeated, and its rows have the lowest costs of all tries. A wrong result or too much
memory counts in any try.

The scenarios are in utils/measurements/scaling, one file per area. Needs Linux and a release build.
"""

import argparse
import importlib
import os
import pkgutil
import sys

from servers import RELEASE

import scaling
from scaling import frame, report


def measure(scenario: frame.Scenario, server: str, n: int, tries: int) -> list[report.Row]:
    """Repeats a scenario at both sizes while it has a flagged row."""
    small: report.Tries = []
    large: report.Tries = []
    while True:
        try:
            small.append(scenario.run(server, n))
            large.append(scenario.run(server, 10 * n))
        except (frame.ScenarioError, OSError) as error:
            return [report.failure(scenario.name, error)]
        rows = report.compare(scenario.name, small, large)
        if len(large) == tries or not any(row.misses for row in rows):
            return rows


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="utils/measure scaling", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("filters", nargs="*", metavar="FILTER")
    parser.add_argument("--server", default=os.path.join(RELEASE, "disque-server"), help="the server binary")
    parser.add_argument("--scale", type=float, default=1, help="multiplies every N")
    parser.add_argument("--tries", type=int, default=5, help="how often a flagged scenario runs at most [5]")
    parser.add_argument("--list", action="store_true", help="lists the scenarios")
    options = parser.parse_args()
    if not 0 < options.scale < float("inf"):
        parser.error("--scale must be a positive number")
    if options.tries < 1:
        parser.error("--tries must be at least 1")

    for module in pkgutil.iter_modules(scaling.__path__):
        if module.name != "__main__":
            importlib.import_module(f"scaling.{module.name}")
    chosen = [each for each in frame.SCENARIOS if any(part in each.name for part in options.filters or [""])]
    if not chosen:
        parser.error("no scenario matches; --list shows them")
    if options.list:
        for each in chosen:
            print(f"{each.name:32} N={each.n:<9,} {each.body.__doc__}")
        return 0
    if not (os.path.isfile(options.server) and os.access(options.server, os.X_OK)):
        parser.error(f"{options.server} is not a program; run cargo build --release, or pass --server")

    print(report.HEADER, flush=True)
    flagged = 0
    for each in chosen:
        for row in measure(each, options.server, max(1, round(each.n * options.scale)), options.tries):
            print(row, flush=True)
            flagged += bool(row.misses)
    return 1 if flagged else 0


if __name__ == "__main__":
    sys.exit(main())
