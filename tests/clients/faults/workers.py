"""The rows of the matrix: the command of each worker program. README.md has their contract."""

import os
import pathlib
import sys

HERE = pathlib.Path(__file__).resolve().parent
TARGET = HERE.parents[2] / os.environ.get("CARGO_TARGET_DIR", "target")

# The Python programs need clients/python, with Celery, in the interpreter that runs the matrix.
WORKERS = {
    "threads": [sys.executable, HERE / "python_worker.py", "threads"],
    "asyncio": [sys.executable, HERE / "python_worker.py", "asyncio"],
    "celery": [sys.executable, HERE / "celery_worker.py"],
    # Needs `npm install` in clients/node, or an installed copy that DISQUE_NODE_PACKAGE names.
    "node": ["node", HERE / "node_worker.mjs"],
    # `cargo test` or `cargo build --example faults-worker` builds it.
    "rust": [TARGET / "debug/examples/faults-worker"],
}

# Celery's worker is always a program of its own.
NOT_RUN = {("celery", "embedded")}

# Celery's pool processes exit on SIGTERM with any broker, so their task must go to the next worker.
REQUEUE_ON_GROUP_SIGNAL = {"celery"}
