"""The rows of the matrix: the command of each worker program. README.md has their contract."""

import pathlib
import sys

HERE = pathlib.Path(__file__).resolve().parent

# The Python programs need clients/python, with Celery, in the interpreter that runs the matrix.
WORKERS = {
    "threads": [sys.executable, HERE / "python_worker.py", "threads"],
    "asyncio": [sys.executable, HERE / "python_worker.py", "asyncio"],
    "celery": [sys.executable, HERE / "celery_worker.py"],
}

# Celery's pool processes exit on SIGTERM with any broker, so their task must go to the next worker.
REQUEUE_ON_GROUP_SIGNAL = {"celery"}
