"""Records what the installed packages store, for the tests of later releases. Run it at a release's commit:

tests/clients/run --only extended --match recorded    # installs the packages, and builds the programs
DISQUE_SERVER=PROGRAM tests/clients/.venv/disque-client/bin/pytest tests/clients/recorded/record.py

The release must be the last one in tests/releases/list.txt, unless DISQUE_RELEASE names another.
"""

import ast
import contextlib
import json
import os
import re
import socket

import applications
import postgres
import pytest
import recordings
from installations import VERSIONS
from processes import PATIENCE, start_cluster, wait_until
from programs import CELERY, DJANGO_TASKS, INTEROPERATION, TRACED, VALUES, start, start_values
from shop import Shop, call

from resp import Client

VERSION = os.environ.get("DISQUE_RELEASE", VERSIONS[-1])
JOB_ID = re.compile(r"D-[0-9a-f]{8}-[\w+/-]{24}-[0-9a-f]{4}")
HOST = re.compile(rb'(?<=["@])%s(?=[-:\\"])' % re.escape(socket.gethostname().encode()))
FOLDER_IN_TRACEBACK = re.compile(rb'(?<=\\")/[^"]*/(?=\w+\.py)')
DJANGO_CASES = ["waiting", "succeeded", "failed", "callback", "after a success"]
OUTBOX_OPTIONS = {
    "plain": {},
    "options": {"group": "g", "priority": 3, "backoff": [1, 2], "attributes": {"region": "süd"}, "max_attempts": 7}
    | {"lease": 20, "ttl": 4000, "keep": 50, "replicate": 1, "max_len": 100, "sync": True},
    "delayed": {"key": "k", "replace": True, "delay": 3000},
    "callback": {"after": ["D-00000000-AAAAAAAAAAAAAAAAAAAAAAAA-0001"]},
}


@pytest.fixture
def node(cleanup):
    return start_cluster(cleanup, 1)[0]


@contextlib.contextmanager
def monitored(node, names=("ADDJOB", "ACKJOB", "NACK", "CANCEL")):
    """Yield a list, which at the end has the commands with these names, without this machine's name and paths."""
    commands = []
    with contextlib.closing(Client(node.port, PATIENCE)) as monitor:
        monitor.call("MONITOR")
        yield commands
        node.ask("QLEN", "the end")
        while b'"the end"' not in (line := monitor.receive()):
            line = HOST.sub(b"host", FOLDER_IN_TRACEBACK.sub(b"", line))
            words = [ast.literal_eval(f"b{word}").decode() for word in re.findall(r'"(?:\\.|[^"\\])*"', line.decode())]
            if words[0].upper() in names:
                commands.append([words[0].upper(), *words[1:]])


def with_placeholders(commands):
    """MONITOR shows no replies. So a new ID in ACKJOB is taken for the latest job's, and others for the oldest's."""
    numbers, added, result = {}, 0, []

    def placeholder(found, name):
        id = found[0].replace("_", "-").replace("+", "-").replace("/", "-")
        oldest = min(set(range(added + 1)) - set(numbers.values()))
        return f"<job {numbers.setdefault(id, added - 1 if name == 'ACKJOB' else oldest)}>"

    for name, *words in commands:
        # A fencing token belongs to one delivery, and WITHSTATE needs one.
        words = [word for before, word in zip(["", *words], words, strict=False) if before != "TOKEN"]
        words = [word for word in words if word not in ("TOKEN", "WITHSTATE")]
        result.append([name, *(JOB_ID.sub(lambda found, name=name: placeholder(found, name), word) for word in words)])
        added += name == "ADDJOB"
    return result


def record_run(node, cleanup, *command, **options):
    with monitored(node, **options) as commands:
        assert start(cleanup, *command).wait(PATIENCE) == 0
    return with_placeholders(commands)


@pytest.mark.parametrize("language", VALUES)
def test_values(language, node, cleanup):
    """Keeps the body or the result of each case that arrives, and the options that all their jobs share."""
    names = start_values(cleanup, language, "work", node.url).stdout.readline()
    with monitored(node) as commands:
        grades = json.loads(start_values(cleanup, language, "produce", node.url).communicate(names)[0])
    cases = {}
    for command, *words in commands:
        if command == "ADDJOB" and words[0] != "django.results":
            name = json.loads(words[1])["task"].removeprefix("__main__.") if language == "django" else words[0]
            cases[name] = words[1]
        elif command == "ACKJOB" and name.startswith("result"):
            cases[name] = words[words.index("RESULT") + 1] if "RESULT" in words else None
    cases = {name: text for name, text in sorted(cases.items()) if grades[name] in ("exact", "equal")}
    options = next(words[3:] for command, *words in commands if command == "ADDJOB")
    if "DEDUP" in options:
        options[options.index("DEDUP") + 1] = "disque-resend:<random>"
    recordings.save(VERSION, f"values-{language}", {"options": options} | cases)


@pytest.mark.parametrize("language", INTEROPERATION)
def test_tasks(language, node, cleanup):
    start(cleanup, *INTEROPERATION[language], "work", node.url)
    cases = {
        "interoperation": record_run(node, cleanup, *INTEROPERATION[language], "produce", node.url, names=["ADDJOB"])
    }
    if language in TRACED:
        cases["traced"] = record_run(node, cleanup, *TRACED[language], "produce", node.url)
    recordings.save(VERSION, f"tasks-{language}", cases)


def test_django(node, cleanup):
    start(cleanup, *DJANGO_TASKS, node.url, "work", "served")
    cases = {}
    for name in DJANGO_CASES:
        with monitored(node) as commands:
            assert start(cleanup, *DJANGO_TASKS, node.url, "produce", name).wait(PATIENCE) == 0
            wait_until(lambda: not node.unfinished("served"), "the worker has ended the job")
        cases[name] = with_placeholders(commands)
    recordings.save(VERSION, "django", cases)


def test_celery(node, cleanup):
    cases = {name: record_run(node, cleanup, *CELERY, node.url, "produce", name) for name in ("waiting", "succeeded")}
    recordings.save(VERSION, "celery", cases)


@pytest.mark.parametrize("framework", ["laravel", "symfony"])
def test_php(framework, node, cleanup, tmp_path):
    application = getattr(applications, framework.title())(applications.install(framework, tmp_path), tmp_path, cleanup)
    application.use(node.url)
    with monitored(node) as commands:
        application.dispatch(["größe ✓"])
    recordings.save(VERSION, framework, {"waiting": commands})


@pytest.mark.parametrize("kind", ["threads", "node"])
def test_outbox(kind, node, cleanup, tmp_path):
    """No worker runs, so the rows stay."""
    shop = Shop(kind, cleanup.enter_context(postgres.started()).new_database(), [node], tmp_path, cleanup)
    shop.order(*(call(name, **options) for name, options in OUTBOX_OPTIONS.items()))
    rows = {name: [row.queue, row.job] for name, row in zip(OUTBOX_OPTIONS, shop.rows(), strict=True)}
    recordings.save(VERSION, f"outbox-{'node' if kind == 'node' else 'python'}", rows)
