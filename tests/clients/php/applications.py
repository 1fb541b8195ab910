"""Installs the applications in laravel/ and symfony/ as the guide says, and runs their programs."""

import json
import os
import re
import shutil
import sqlite3
import subprocess
from contextlib import closing

from installations import ROOT
from processes import PATIENCE, wait_until

HERE = ROOT / "tests/clients/php"
BLOCKS = re.findall(r"^```\w+\n(.*?)^```$", (ROOT / "docs/guides/php.md").read_text(), re.M | re.S)
SCHEMA = """
    create table failed_jobs (id integer primary key, uuid, connection, queue, payload, exception, failed_at);
    create table job_batches (id primary key, name, total_jobs integer, pending_jobs integer, failed_jobs integer,
        failed_job_ids, options, cancelled_at integer, created_at integer, finished_at integer);
"""


def guide(start):
    """The guide's code block that starts with this text."""
    [block] = [block for block in BLOCKS if block.startswith(start)]
    return block


def publish(repository):
    """Commits the package's files as they are in the working tree, and returns the repository's URL."""
    shutil.copytree(ROOT / "clients/php", repository / "clients/php")
    for name in ("composer.json", "LICENSE", ".gitattributes"):
        shutil.copy(ROOT / name, repository)
    commands = "git init -qb main; git add .; git -c user.name=test -c user.email=test@example.com commit -qm test"
    subprocess.run(["sh", "-ec", commands], cwd=repository, check=True)
    return repository.as_uri()


def install(framework, folder, source=None):
    shutil.copy(HERE / "evaluate.php", folder)
    path = shutil.copytree(HERE / framework, folder / framework)
    commands = guide("composer").replace("vcs URL", source or f"vcs {publish(folder / 'disque.git')}")
    settings = {"COMPOSER_HOME": str(folder / "composer"), "COMPOSER_NO_AUDIT": "1"}
    settings |= {"COMPOSER_ALLOW_SUPERUSER": "1", "COMPOSER_NO_INTERACTION": "1"}
    subprocess.run(["sh", "-ec", commands], cwd=path, env=os.environ | settings, check=True)
    if framework == "laravel":
        file = path / "config/queue.php"
        file.write_text(file.read_text().replace("// The tests put the guide's connection here.", guide("'disque'")))
    else:
        (path / "config/services.yaml").write_text(guide("services:"))
        (path / "config/packages/messenger.yaml").write_text(guide("framework:"))
    return path


def url_of(*nodes, login=""):
    return f"disque://{login}{','.join(node.address for node in nodes)}"


def fields(reply):
    return {name.decode(): value for name, value in zip(reply[::2], reply[1::2], strict=True)}


class PhpError(Exception):
    """The class and the message of an exception in PHP."""


class Application:
    """One test's use of an installed application. Its state and logs are in `state`."""

    def __init__(self, path, state, cleanup):
        self.path, self.state, self.cleanup = path, state, cleanup
        self.environment = {"APP_STATE": str(state)}
        self.producer, self.started, self.program = None, 0, ["php"]
        (state / "runs").touch()

    def start(self, *arguments, **streams):
        self.started += 1
        log = self.state / f"{self.started}-{arguments[0].replace('/', '-')}.log"
        with log.open("w") as file:
            options = {"stdin": subprocess.DEVNULL, "stdout": file, "stderr": file, **streams}
            process = subprocess.Popen(
                [*self.program, *arguments], cwd=self.path, env=os.environ | self.environment, **options
            )
        self.cleanup.enter_context(process)
        self.cleanup.callback(process.kill)
        process.log = log
        return process

    def php(self, code):
        """Evaluates code in the producer, which keeps running, and returns what the code returns."""
        self.producer = self.producer or self.start("producer.php", stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.producer.stdin.write(json.dumps(code).encode() + b"\n")
        self.producer.stdin.flush()
        line = self.producer.stdout.readline()
        assert line.startswith(b"{"), f"the producer printed {line}"
        reply = json.loads(line)
        if "error" in reply:
            raise PhpError(reply["error"])
        return reply["result"]

    def for_each(self, names, statement):
        self.php(f"foreach ({json.dumps(names, ensure_ascii=False)} as $name) {statement}")

    def runs(self, name=None):
        lines = (self.state / "runs").read_text().split("\n")[:-1]
        return [run for run in map(json.loads, lines) if name in (None, run["name"])]

    def names(self):
        return [run["name"] for run in self.runs()]

    def wait_for(self, count, name=None):
        wait_until(lambda: len(self.runs(name)) >= count, f"there are {count} runs of {name or 'any job'}")
        return self.runs(name)

    def open_gate(self):
        (self.state / "gate").touch()

    def stop(self, worker):
        worker.terminate()
        assert worker.wait(PATIENCE) == 0


class Laravel(Application):
    queue = "default"

    def __init__(self, *arguments):
        super().__init__(*arguments)
        with closing(sqlite3.connect(self.state / "database.sqlite")) as database:
            database.executescript(SCHEMA)

    def use(self, url, query=""):
        """Sets the URL for the next producer and workers."""
        self.environment |= {"QUEUE_CONNECTION": "disque", "DISQUE_URL": f"{url}?{query}" if query else url}
        self.producer = None

    def dispatch(self, names, arguments=""):
        self.for_each(names, f"Job::dispatch($name, {arguments})")

    def work(self, *options):
        return self.start("artisan", "queue:work", "--sleep=0.05", *options)

    def artisan(self, *arguments):
        process = self.start("artisan", *arguments)
        assert process.wait(PATIENCE) == 0
        return process.log.read_text()

    def failures(self):
        """The name and the exception of each failed job."""
        with closing(sqlite3.connect(self.state / "database.sqlite", timeout=PATIENCE)) as database:
            rows = database.execute("select payload, exception from failed_jobs").fetchall()
        commands = [(json.loads(payload)["data"]["command"], exception) for payload, exception in rows]
        return [(re.search(r'"name";s:\d+:"(.*?)"', command)[1], exception) for command, exception in commands]

    def finish(self, worker):
        """Runs one more job, so that the earlier ones have had their turn, and stops the worker."""
        self.dispatch(["last"])
        self.wait_for(1, "last")
        self.stop(worker)
        return [name for name in self.names() if name != "last"]


class Symfony(Application):
    queue = "emails"

    def use(self, url, query=""):
        """Sets the URL, which has no path, for the next producer and workers."""
        self.environment |= {"MESSENGER_TRANSPORT_DSN": f"{url}/emails?{query}", "FAILED_DSN": f"{url}/failed"}
        self.producer = None

    def dispatch(self, names, arguments=""):
        self.for_each(names, f"$bus->dispatch(new Message($name, {arguments}))")

    def work(self, *options):
        return self.start("bin/console", "messenger:consume", "async", "--sleep=0.05", *options)
