"""Runs the cells of a table side by side, and prints one line for each."""

import argparse
import os
import pathlib
import signal
import sys
import tempfile
import traceback
from concurrent.futures import ThreadPoolExecutor


class Skipped(Exception):
    """This machine cannot run the cell."""


def parse_options(description, workers, add_arguments):
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--worker", action="append", choices=workers, help="repeatable; default: all")
    add_arguments(parser.add_argument)
    parser.add_argument("--jobs", type=int, default=4, metavar="N", help="cells to run at once (4)")
    options = parser.parse_args()
    if "DISQUE_SERVER" not in os.environ:
        parser.error("set DISQUE_SERVER to the path of disque-server")
    return options


def run_table(title, pairs, make_cell, check, jobs):
    """Return whether no cell has failed.

    For each pair of a worker and a case, `make_cell(worker, directory)` returns an `ExitStack`, and `check(cell, case)`
    raises, or returns a remark or nothing.
    """
    cells = []

    def run_cell(pair):
        worker, case = pair
        name = f"{title}: {worker}, {case}"
        with tempfile.TemporaryDirectory(prefix="disque-faults-") as path:
            directory = pathlib.Path(path)
            try:
                with make_cell(worker, directory) as cell:
                    cells.append(cell)
                    remark = check(cell, case)
                report = f"ok {name}: {remark}" if remark else f"ok {name}"
            except Skipped as reason:
                report = f"skip {name}: {reason}"
            except Exception:
                details = traceback.format_exc().splitlines()
                for log in sorted(directory.glob("*.log")):
                    details += [f"-- {log.name}", *log.read_text(errors="replace").splitlines()[-30:]]
                report = "\n# ".join([f"not ok {name}", *details])
        sys.stdout.write(report + "\n")
        sys.stdout.flush()
        return not report.startswith("not ok")

    def abort(number, _frame):
        """Workers have their own process groups, so the signal does not reach them."""
        for cell in list(cells):
            cell.close()
        os._exit(128 + number)

    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, abort)
    with ThreadPoolExecutor(jobs) as pool:
        return all(list(pool.map(run_cell, pairs)))
