"""Plays incidents through on real nodes with the Python and Node.js workers, and reports what users would have seen.

The nodes have default settings and an AOF. Counts fail the run, and times only in drills on a network. The report goes
to standard output as Markdown; README.md in this folder explains it.

Needs Linux, a release build, python3-venv, node and npm. The drills for disks need root and loop devices. Those on a
network need root, iproute2, nftables, faketime and `cargo build --release --example faults-worker`. Without these
they are skipped, unless CI is set. The comparison needs nats-server; NATS_SERVER chooses another program. The packages
are installed into target/incidents, and the nodes' files are in TMPDIR.

The exit code is 1 if a drill has a failure that expected.py does not list, or a count is worse than with --baseline.
"""

import argparse
import contextlib
import dataclasses
import fnmatch
import os
import shutil
import subprocess
import sys
from pathlib import Path

from servers import RELEASE, ROOT

from . import comparison, packages, report, runner
from .drills import DRILLS
from .registry import Drill
from .run import Settings

SERVERS = ["disque", "nats"]
NATS_SERVER = os.environ.get("NATS_SERVER", "nats-server")
SHORT_PARALLEL = 8


def make_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="utils/measure incidents", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("names", nargs="*", metavar="DRILL", help="names, or patterns such as '*disk*' [all but the optional ones]")
    add("--list", action="store_true", help="lists the drills")
    add("--short", action="store_true", help="less load for less time; too few adds for a reliable p99")
    add(
        "--bin",
        type=Path,
        default=os.environ.get("DISQUE_BIN", RELEASE),
        metavar="DIR",
        help="the folder with disque-server and disque [DISQUE_BIN, or the release build]",
    )
    add("--baseline", type=Path, metavar="DIR", help="also runs the programs of this folder, and prints what got worse")
    add(
        "--clients",
        type=Path,
        default=Path(ROOT, "clients"),
        metavar="DIR",
        help="the folder with the packages python and node [that of this checkout]",
    )
    add("--servers", nargs="+", choices=SERVERS, help="[both; with --short, disque]")
    add("--no-bystanders", action="store_true", help="gives disque the same load as NATS, to compare their times")
    add("--parallel", type=int, metavar="N", help=f"drills at a time [1; with --short, {SHORT_PARALLEL}]")
    add("--logs", type=Path, metavar="DIR", help="keeps each drill's logs and ledger there")
    return parser


def select(parser: argparse.ArgumentParser, patterns: list[str]) -> list[Drill]:
    for pattern in patterns:
        if not fnmatch.filter([drill.name for drill in DRILLS], pattern):
            parser.error(f"no drill matches {pattern!r}; --list shows them")
    if not patterns:
        return [drill for drill in DRILLS if not drill.is_optional]
    return [drill for drill in DRILLS if any(fnmatch.fnmatchcase(drill.name, pattern) for pattern in patterns)]


def make_plans(parser: argparse.ArgumentParser, options: argparse.Namespace) -> list[runner.Plan]:
    servers = options.servers or (["disque"] if options.short else SERVERS)
    if options.baseline and "disque" not in servers:
        parser.error("--baseline needs disque among --servers")
    if options.baseline:
        servers = [*servers, "baseline"]
    chosen = select(parser, options.names)
    pairs = [(drill, server) for drill in chosen for server in servers if server != "nats" or drill.is_compared]
    if not pairs:
        parser.error("none of these drills runs on NATS")
    folders = {"disque": options.bin, "baseline": options.baseline}
    builds = {server: folder.resolve() for server, folder in folders.items() if server in servers}
    programs = {"nats": NATS_SERVER, **{server: folder / "disque-server" for server, folder in builds.items()}}
    used = [programs[server] for server in servers if any(server == each for _, each in pairs)]
    tools = [folder / "disque" for folder in builds.values()]
    for program in [*used, *tools, "node", "npm", "setpriv"]:
        if not shutil.which(program):
            parser.error(f"{program} is missing")
    if not all((options.clients / language).is_dir() for language in ("python", "node")):
        parser.error(f"{options.clients} lacks the folders python and node")
    for program in used:
        print(subprocess.check_output([program, "--version"], text=True).strip(), flush=True)
    nats_server = os.path.abspath(shutil.which(NATS_SERVER) or NATS_SERVER)
    installed = packages.install(options.clients)
    settings = Settings(options.bin.resolve(), installed, nats_server, options.short, not options.no_bystanders)
    of_build = {server: dataclasses.replace(settings, programs=folder) for server, folder in builds.items()}
    return [runner.Plan(drill, server, of_build.get(server, settings), options.logs) for drill, server in pairs]


def main() -> int:
    parser = make_parser()
    options = parser.parse_args()
    if options.parallel is not None and options.parallel < 1:
        parser.error("--parallel must be at least 1")
    if options.list:
        for drill in select(parser, options.names or ["*"]):
            needs_root = drill.needs_disk or drill.needs_network
            marks = {"NATS too": drill.is_compared, "root": needs_root, "optional": drill.is_optional}
            print(f"{drill.name:25}", drill.summary, *(f"[{mark}]" for mark, applies in marks.items() if applies))
        return 0
    runner.exit_on_signals()
    plans = make_plans(parser, options)
    parallel = options.parallel or (SHORT_PARALLEL if options.short else 1)
    print(f"{'short' if options.short else 'full'} form, {parallel} at a time", flush=True)
    results = {}
    with contextlib.closing(runner.run_all(plans, parallel)) as finished:
        for result in finished:
            results[result.drill, result.server] = result
            print(f"{result.drill}, {result.server}, {result.seconds:.0f} s: {report.verdict(result)}", file=sys.stderr)
    ordered = [results[plan.drill.name, plan.server] for plan in plans]
    baselines = [each for each in ordered if each.server == "baseline"]
    others = [each for each in ordered if each.server != "baseline"]
    report.print_report(others)
    worse = [cell for each in baselines for cell in comparison.regressions(each, results[each.drill, "disque"])]
    if baselines:
        report.print_regressions(worse, baselines)
    is_incomplete = bool(os.environ.get("CI")) and any(each.skipped for each in ordered)
    return int(is_incomplete or any(map(report.unexpected_symptoms, others)) or any(cell.is_judged for cell in worse))


if __name__ == "__main__":
    sys.exit(main())
