"""Runs the Rust program of the fault matrix, and copies its reports to the ledger. With a rate, it is a producer."""

import argparse
import itertools
import os
import subprocess
import time

from ..ledger import RUST_QUEUE, Recorder, body_of, drill_folder


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("address")
    parser.add_argument("rate", type=float, nargs="?")
    options, recorder = parser.parse_args(), Recorder(drill_folder())
    role = "add" if options.rate else "work"
    os.environ.update(FAULTS_URL=f"disque://{options.address}", FAULTS_ROLE=role, FAULTS_RETRY="300")
    words = ["setpriv", "--pdeathsig", "KILL", options.program]
    child = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    assert child.stdout
    if not options.rate:
        for event, name in map(str.split, child.stdout):
            if event == "done":
                recorder.run(name)
        return
    for number in itertools.count():
        name, began = f"{RUST_QUEUE}-{number}", time.monotonic()
        print(RUST_QUEUE, body_of(name), file=child.stdin, flush=True)
        recorder.add(name, began, error=None if child.stdout.readline().startswith("added") else "an error in Rust")
        time.sleep(1 / options.rate)


if __name__ == "__main__":
    main()
