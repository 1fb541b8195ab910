"""Starts the program that answers for a language.

It reads one JSON request from each line, calls its package with a new client for `url`, and prints the answer as JSON.
The task is that of `queue`. An error is answered with a word, such as `refused`, `lost` or `invalid`.

| `method` | It |
| --- | --- |
| `status`, `result`, `cancel` | calls that method of the handle of `id` |
| `enqueue` | enqueues the task with `options`, as a callback if there is an `id`, and answers with `{"id": ID}` |
| `enqueue_many` | enqueues the task once for each of `keys`, and answers with the IDs |
| `progress`, `cancel_batch` | answers with the counts in the status of the callback `id`; cancels it with its members |
| `work` | runs a worker whose task has `options` until it has got one job, and answers with its `attempt` |
| `length`, `call` | calls that method of the plain client; `call` waits for `timeout` |
| `prepared` | adds a job with `keep`, whose transaction sends the commands in `steps` |

The task of `work` does what `does` says: `echo` returns its argument `value`, `fail` fails, and `outlast` returns once
a shutdown has told it to stop. A language that lacks a method answers `unsupported`.
"""

import contextlib
import json
import pathlib
import subprocess

import pytest
from installations import ENVIRONMENT, GO_PROGRAMS, JAVA, PYTHON, RUST_PROGRAMS
from processes import CA

HERE = pathlib.Path(__file__).resolve().parent
PROGRAMS = {
    "python": [PYTHON, HERE / "program.py"],
    "node": ["node", HERE / "program.mjs"],
    "rust": [RUST_PROGRAMS / "behaviour"],
    "go": [GO_PROGRAMS / "behaviour"],
    "java": [*JAVA, "Behaviour"],
}


@pytest.fixture(scope="module", params=PROGRAMS)
def language(request):
    return request.param


@pytest.fixture(scope="module")
def ask(language):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    environment = ENVIRONMENT | {"SSL_CERT_FILE": CA, "NODE_EXTRA_CA_CERTS": CA}
    with contextlib.ExitStack() as stack:
        process = stack.enter_context(subprocess.Popen(PROGRAMS[language], env=environment, **pipes))
        stack.callback(process.kill)

        def ask(url, method, queue, **request):
            print(json.dumps({"url": url, "method": method, "queue": queue, **request}), file=process.stdin, flush=True)
            return json.loads(process.stdout.readline())

        yield ask
