"""Runs the Python and Node.js examples of the tutorial and the guides, as a reader would.

manual.py runs the examples that use other libraries. The words after a fence's language say what to do with the block:

    ```python NAME        Write this file; likewise `javascript`. `example.py` and `example.mjs` run on a new server.
    ```python edit NAME   Replace the line of that file that assigns to the same name.
    ```sh python          Run these commands; likewise `sh node` and `sh both`. Workers and servers stay running.
    ```text output        The worker, or else the last command, has printed these lines since the previous such block.

Only the ports differ from the page. An example that reads DATABASE_URL gets a PostgreSQL server.
"""

import os
import pathlib
import re
import signal
import subprocess
import sys

import postgres
import pytest
from installations import NODE_PACKAGE, PAGES
from processes import PATIENCE, wait_until
from servers import Server, free_port

PROGRAMS = pathlib.Path(os.environ["DISQUE_SERVER"]).resolve().parent
FENCES = {"python": "python", "node": "javascript"}
EXAMPLES = {"example.py": "python example.py", "example.mjs": "node example.mjs"}
READY = re.compile("ready to accept connections|connections are accepted")
#: Pages whose unnamed blocks other tests run: manual.py, and test_worker in both packages.
TESTED_ELSEWHERE = {"clients.md", "workers.md"}
#: Files that a page shows whole, and that the worker scenarios run.
LISTINGS = {"task_worker.py"}


class Session:
    """A reader's directory, with a server and at most one worker."""

    def __init__(self, directory):
        self.directory = directory
        self.server = Server()
        self.processes = []
        self.worker = None
        modules = self.directory / "node_modules"
        (modules / ".bin").mkdir(parents=True)
        (modules / "disque-client").symlink_to(NODE_PACKAGE)
        (modules / "pg").symlink_to(NODE_PACKAGE / "node_modules/pg")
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
        output = self.directory / f"output-{len(self.processes)}.log"
        with output.open("w") as stdout:
            process = subprocess.Popen(
                ["bash", "-ec", command],
                cwd=self.directory,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=stdout,
                start_new_session=True,
            )
        process.output, process.checked = output, ""
        self.processes.append(process)
        return process

    def replace_server(self, command):
        """Start the page's own server in place of the session's."""
        self.server.kill()
        command = command.replace("8711", str(free_port()))
        server = self.start(command.replace("disque-server", "exec 2>&1 disque-server --port 7711", 1))
        wait_until(lambda: server.poll() is not None or READY.search(server.output.read_text()), "the server starts")
        assert server.poll() is None

    def run(self, command, is_worker=False):
        if command.startswith("disque-server "):
            self.replace_server(command)
        elif is_worker or "disque-worker" in command:
            self.stop_worker()
            self.worker = self.start(command)
        else:
            status = self.start(command).wait(PATIENCE)
            assert status == 0, f"`{command}` ended with status {status}"

    def expect(self, text):
        process = self.worker or self.processes[-1]
        process.checked += text
        printed = process.output.read_text
        wait_until(lambda: process.poll() is not None or len(printed()) >= len(process.checked), f"it prints {text!r}")
        assert printed().startswith(process.checked)

    def stop_worker(self):
        if self.worker:
            self.worker.terminate()
            status = self.worker.wait(PATIENCE)
            assert status == 0, f"the worker ended with status {status}"
            self.worker = None

    def close(self):
        for process in self.processes:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        self.server.remove()


def sessions_of(page, language):
    """Split a page's blocks into sessions. Each is its first line's number and a list of (kind, argument, text)."""
    text, sessions = page.read_text(), []
    for block in re.finditer(r"^```(\S+) ?(.*?)\n(.*?)^```$", text, re.M | re.S):
        kind, argument, _ = block.groups()
        line = text.count("\n", 0, block.start()) + 1
        is_code = kind == FENCES[language] and argument not in LISTINGS
        assert argument or not is_code or page.name in TESTED_ELSEWHERE, f"{page}:{line}: the block names no file"
        is_action = (is_code and argument) or (kind == "sh" and argument in (language, "both"))
        if is_action and (argument in EXAMPLES or not sessions):
            sessions.append((line, []))
        if is_action or (sessions and (kind, argument) == ("text", "output")):
            sessions[-1][1].append(block.groups())
    return sessions


SESSIONS = [
    pytest.param(steps, id=f"{page.name}:{line}-{language}")
    for page in [PAGES / "docs/tutorial.md", *sorted(PAGES.glob("docs/guides/*.md"))]
    for language in FENCES
    for line, steps in sessions_of(page, language)
]


@pytest.mark.parametrize("steps", SESSIONS)
def test_example_prints_what_the_page_shows(steps, cleanup, tmp_path, monkeypatch):
    if any("env.DATABASE_URL" in text for _, _, text in steps):
        monkeypatch.setenv("DATABASE_URL", cleanup.enter_context(postgres.started()).new_database())
    session = Session(tmp_path)
    cleanup.callback(session.close)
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
