"""The Python program of test_versions.py, which describes it."""

import sys
import time
from pathlib import Path

from disque import DisqueError, TryAgain, Worker, current_job

role, url = sys.argv[1:]
worker = Worker(url)


def note(event, key):
    with open("events", "a") as events:
        events.write(f"{event} {key}\n")


@worker.task(max_attempts=0, backoff=0.01, lease=2)
def reindex(key: str) -> None:
    note("start", key)
    version = Path(f"version-{key}").read_text()
    time.sleep(0.01)
    while Path("hold").exists():
        Path(f"held-{key}").touch()
        time.sleep(0.01)
    fails = int(version) % 5 == 0 and not current_job().failures
    if not fails:
        note("indexed", f"{key} {version}")
    note("end", key)
    if fails:
        raise TryAgain("the index is busy")


if role == "work":
    worker.run()
else:
    for key in map(str.strip, sys.stdin):
        try:
            reindex.using(key=key, rerun=role == "rerun").enqueue(key)
            print("ok", flush=True)
        except DisqueError as error:
            print(repr(error), flush=True)
