"""Starts servers under valgrind's callgrind, and counts the instructions that they spend on a piece of work."""

import contextlib
import shlex
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import servers


@contextlib.contextmanager
def started(programs: Path, profiles: Path, count: int, options: Sequence[str] = ()) -> Iterator[list[servers.Node]]:
    """Starts `count` nodes from the folder `programs`. They write their profiles to the folder `profiles`."""
    with tempfile.TemporaryDirectory() as folder:
        wrapper = Path(folder, "disque-server")
        words = ["valgrind", "--tool=callgrind", f"--callgrind-out-file={profiles}/%p", f"{programs}/disque-server"]
        wrapper.write_text(f'#!/bin/sh\nexec {shlex.join(words)} "$@"\n')
        wrapper.chmod(0o700)
        with servers.started(*[folder] * count, options=options) as nodes:
            yield nodes


def count(nodes: list[servers.Node], profiles: Path, work: Callable[[], None]) -> list[int]:
    """Returns the instructions that each node executes during `work`. It reads a node's first dump, so call it once."""
    control(nodes, "--zero")
    work()
    control(nodes, "--dump")
    return [total_of(profiles / f"{node.process.pid}.1") for node in nodes]


def control(nodes: list[servers.Node], option: str) -> None:
    for node in nodes:
        subprocess.run(["callgrind_control", option, str(node.process.pid)], check=True, capture_output=True)


def total_of(profile: Path) -> int:
    [line] = [line for line in profile.read_text().splitlines() if line.startswith("totals:")]
    return int(line.split()[1])
