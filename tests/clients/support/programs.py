"""The commands of the programs that several suites run. Each, or the test beside it, describes its arguments."""

import os
import subprocess

from installations import ENVIRONMENT, GO_PROGRAMS, INSTALLED, JAVA, PYTHON, ROOT, RUST_PROGRAMS

CLIENTS = ROOT / "tests/clients"
INTEROPERATION = {
    "python": [PYTHON, CLIENTS / "interoperation/python_app.py"],
    "node": ["node", CLIENTS / "interoperation/node_app.mjs"],
    "rust": [RUST_PROGRAMS / "interoperation"],
    "go": [GO_PROGRAMS / "interoperation"],
    "java": [*JAVA, "Interoperation"],
}
VALUES = {
    "python": [PYTHON, CLIENTS / "values/python_app.py", "python"],
    "django": [PYTHON, CLIENTS / "values/python_app.py", "django"],
    "node": ["node", CLIENTS / "values/node_app.mjs"],
    "rust": [RUST_PROGRAMS / "values"],
    "go": [GO_PROGRAMS / "values"],
}
GENERATED = {
    "python": [PYTHON, CLIENTS / "values/python_generated.py"],
    "node": ["node", CLIENTS / "values/node_generated.mjs"],
    "rust": [RUST_PROGRAMS / "generated"],
    "go": [GO_PROGRAMS / "generated"],
}
TRACED = {"python": [PYTHON, CLIENTS / "recorded/traced.py"], "node": ["node", CLIENTS / "recorded/traced.mjs"]}
DJANGO_TASKS = [PYTHON, CLIENTS / "recorded/django_app.py"]
CELERY = [PYTHON, CLIENTS / "recorded/celery_app.py"]


def can_send(producer, worker):
    return (producer == "django") == (worker == "django")


def start(cleanup, *command, **environment):
    """Start a program with pipes for its input and output. The `ExitStack` `cleanup` kills it."""
    process = subprocess.Popen(command, env=ENVIRONMENT | environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    cleanup.callback(cleanup.enter_context(process).kill)
    return process


def start_values(cleanup, language, role, url):
    paths = [str(INSTALLED / "sets/sqlmodel"), *filter(None, [os.environ.get("PYTHONPATH")])]
    # Without a deploy window, a job that would wait fails at once in Rust. Python and Node.js would run it instead.
    window = "0" if language == "rust" else "3600"
    return start(cleanup, *VALUES[language], role, url, window, PYTHONPATH=os.pathsep.join(paths))
