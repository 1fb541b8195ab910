"""Runs the Python and Node.js examples of the tutorial and the guides, as a reader would.

    DISQUE_SERVER=... DISQUE_NODE_PACKAGE=clients/node python guides.py [PAGE...]

It needs our Python package, and our Node.js package with its dependencies. manual.py runs the examples that use other
libraries. The words after a fence's language say what to do with the block:

    ```python NAME        Write this file; likewise `javascript`. `example.py` and `example.mjs` run on a new server.
    ```python edit NAME   Replace the line of that file that assigns to the same name.
    ```sh python          Run these commands; likewise `sh node` and `sh both`. Workers and servers stay running.
    ```text output        The worker, or else the last command, has printed these lines since the previous such block.

Only the ports differ from the page.
"""

import concurrent.futures
import os
import pathlib
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time

from disque.testing import TemporaryServer

ROOT = pathlib.Path(__file__).resolve().parents[2]
NODE_PACKAGE = pathlib.Path(os.environ["DISQUE_NODE_PACKAGE"]).resolve()
PROGRAMS = pathlib.Path(os.environ["DISQUE_SERVER"]).resolve().parent
FENCES = {"python": "python", "node": "javascript"}
EXAMPLES = {"example.py": "python example.py", "example.mjs": "node example.mjs"}
#: Only a failing example waits this many seconds.
TIMEOUT = 60
#: Pages whose unnamed blocks other tests run: manual.py, and test_worker in both packages.
TESTED_ELSEWHERE = {"clients.md", "workers.md"}


def wait_until(condition, process, problem):
    """Poll until the condition holds. Fail with `problem()` if the process ends first, or after the timeout."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        has_ended = process.poll() is not None
        if condition():
            return
        assert not has_ended and time.monotonic() < deadline, problem()
        time.sleep(0.02)


class Session:
    """A reader's directory, with a server and at most one worker."""

    def __init__(self):
        self.scratch = tempfile.TemporaryDirectory()
        self.directory = pathlib.Path(self.scratch.name)
        self.errors = self.directory / "errors"
        self.server = TemporaryServer()
        self.processes = []
        self.worker = None
        modules = self.directory / "node_modules"
        (modules / ".bin").mkdir(parents=True)
        (modules / "disque-client").symlink_to(NODE_PACKAGE)
        (modules / ".bin" / "disque-worker").symlink_to(NODE_PACKAGE / "src/processes/cli.js")

    def write(self, name, text):
        (self.directory / name).write_text(text.replace("7711", str(self.server.port)))

    def edit(self, name, line):
        file = self.directory / name
        text, count = re.subn(f"^{re.escape(line.partition('=')[0])}=.*\n", line, file.read_text(), flags=re.M)
        assert count == 1, f"{name} has {count} lines like {line!r}"
        file.write_text(text)

    def start(self, command):
        path = os.pathsep.join([str(pathlib.Path(sys.executable).parent), str(PROGRAMS), os.environ["PATH"]])
        environment = {**os.environ, "PATH": path, "PYTHONUNBUFFERED": "1", "NO_COLOR": "1"}
        environment.pop("DISQUE_PASSWORD", None)
        command = re.sub(r"^disque ", "disque -p 7711 ", command).replace("7711", str(self.server.port))
        output = self.directory / f"output-{len(self.processes)}"
        with output.open("w") as stdout, self.errors.open("a") as stderr:
            process = subprocess.Popen(
                ["bash", "-ec", command],
                cwd=self.directory,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=stdout,
                stderr=stderr,
                start_new_session=True,
            )
        process.output, process.checked = output, ""
        self.processes.append(process)
        return process

    def replace_server(self, command):
        """Start the page's own server in place of the session's."""
        self.server.stop()
        with socket.create_server(("127.0.0.1", 0)) as unused:
            command = command.replace("8711", str(unused.getsockname()[1]))
        server = self.start(command.replace("disque-server", "exec 2>&1 disque-server --port 7711", 1))
        log = server.output.read_text
        wait_until(lambda: re.search("ready to accept connections|connections are accepted", log()), server, log)

    def run(self, command, is_worker=False):
        if command.startswith("disque-server "):
            self.replace_server(command)
        elif is_worker or "disque-worker" in command:
            self.stop_worker()
            self.worker = self.start(command)
        else:
            status = self.start(command).wait(TIMEOUT)
            assert status == 0, f"`{command}` ended with status {status}"

    def expect(self, text):
        process = self.worker or self.processes[-1]
        process.checked += text
        printed = process.output.read_text
        wait_until(lambda: len(printed()) >= len(process.checked), process, lambda: f"it printed only {printed()!r}")
        assert printed().startswith(process.checked), f"it printed {printed()!r}"

    def stop_worker(self):
        if self.worker:
            self.worker.terminate()
            status = self.worker.wait(TIMEOUT)
            assert status == 0, f"the worker ended with status {status}"
            self.worker = None

    def close(self):
        for process in self.processes:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        self.server.stop()
        self.scratch.cleanup()


def sessions_of(page, language):
    """Split a page's blocks into sessions. Each is its first line's number and a list of (kind, argument, text)."""
    text, sessions = page.read_text(), []
    for block in re.finditer(r"^```(\S+) ?(.*?)\n(.*?)^```$", text, re.M | re.S):
        kind, argument, _ = block.groups()
        line = text.count("\n", 0, block.start()) + 1
        is_code = kind == FENCES[language]
        assert argument or not is_code or page.name in TESTED_ELSEWHERE, f"{page}:{line}: the block names no file"
        is_action = (is_code and argument) or (kind == "sh" and argument in (language, "both"))
        if is_action and (argument in EXAMPLES or not sessions):
            sessions.append((line, []))
        if is_action or (sessions and (kind, argument) == ("text", "output")):
            sessions[-1][1].append(block.groups())
    return sessions


def play(steps):
    """Run one session, and return what went wrong, if anything."""
    session = Session()
    try:
        assert any(kind == "text" for kind, _, _ in steps), "no output block follows the example"
        for kind, argument, text in steps:
            if kind == "text":
                session.expect(text)
            elif kind == "sh":
                for command in filter(None, text.replace("\\\n", "").splitlines()):
                    session.run(command)
            elif argument.startswith("edit "):
                session.edit(argument.removeprefix("edit "), text)
            else:
                session.write(argument, text)
                if argument in EXAMPLES:
                    session.run(EXAMPLES[argument], is_worker=text.rstrip(";\n").endswith("worker.run()"))
        session.stop_worker()
        return None
    except (AssertionError, subprocess.TimeoutExpired) as error:
        if session.errors.exists():
            print(session.errors.read_text()[-3000:], file=sys.stderr)
        return str(error)
    finally:
        session.close()


def main():
    pages = [pathlib.Path(name).resolve() for name in sys.argv[1:]]
    pages = pages or [ROOT / "docs/tutorial.md", *sorted(ROOT.glob("docs/guides/*.md"))]
    cases = {
        f"{page.relative_to(ROOT)}:{line}: the example in {language} prints what the page shows": steps
        for page in pages
        for language in FENCES
        for line, steps in sessions_of(page, language)
    }
    assert cases, "examples are found"
    failed = False
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        for claim, problem in zip(cases, pool.map(play, cases.values()), strict=True):
            print(f"not ok {claim}: {problem}" if problem else f"ok {claim}", flush=True)
            failed = failed or bool(problem)
    sys.exit(failed)


main()
