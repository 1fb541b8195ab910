"""Checks that the handles of Python, Node.js, Rust and Go agree on what has become of a job.

Each language has a program that reads lines of a URL, a method and a job's ID. It calls that method of the job's handle
with a new client, and prints the answer as JSON.
"""

import itertools
import json
import pathlib
import re
import signal
import subprocess
import time
from typing import NamedTuple

import pytest
from balancer import Balancer
from installations import ENVIRONMENT, GO_PROGRAMS, PYTHON, RUST_PROGRAMS
from processes import PATIENCE, start_cluster, wait_until

HERE = pathlib.Path(__file__).resolve().parent
PROGRAMS = {
    "python": [PYTHON, HERE / "statuses.py"],
    "node": ["node", HERE / "statuses.mjs"],
    "rust": [RUST_PROGRAMS / "statuses"],
    "go": [GO_PROGRAMS / "statuses"],
}


class Row(NamedTuple):
    #: The options of ADDJOB. The job has a KEEP unless they say otherwise.
    options: str
    #: `fetch`, `redrive`, `discard`, or a command in which `$` is the latest job and `@` its queue.
    steps: list[str]
    #: The state, the attempt and the error.
    status: list
    #: What `result` gives, if the job has ended.
    result: object = None
    #: Python's name for the state, if that differs.
    python: str | None = None


FAIL, REFUSE = ["fetch", "NACK $ DEAD REASON broken"], ["fetch", "NACK $ REASON refused"]
REDRIVE, SUCCEED = [*FAIL, "redrive"], ["fetch", "ACKJOB $ RESULT 42"]
UNKEPT = "KEEP 0"
BROKEN, NO_ERROR = {"failed": "broken"}, {"failed": None}
TABLE = {
    "prepared": Row("PREPARED 600", [], ["prepared", 0, None]),
    "committed": Row("PREPARED 600", ["ENQUEUE $"], ["waiting", 0, None]),
    "delayed": Row("DELAY 600", [], ["delayed", 0, None]),
    "awaiting": Row("AFTER 1 $", [], ["delayed", 0, None], python="waiting"),
    "waiting": Row("", [], ["waiting", 0, None]),
    "paused": Row("GROUP g", ["PAUSE @ out bcast"], ["waiting", 0, None]),
    "running": Row("", ["fetch"], ["running", 1, None]),
    "running-alone": Row("REPLICATE 1", ["fetch"], ["running", 1, None]),
    "backoff": Row("", ["fetch", "NACK $ DELAY 600 REASON refused"], ["retrying", 1, "refused"]),
    "requeued": Row("", REFUSE, ["waiting", 1, "refused"], python="retrying"),
    "second-attempt": Row("", [*REFUSE, "fetch"], ["running", 2, "refused"]),
    "seventh-attempt": Row("", [*["fetch", "NACK $ DELAY 0 REASON refused"] * 6, "fetch"], ["running", 7, "refused"]),
    "snoozed": Row("", ["fetch", "NACK $ DELAY 600 NOCOUNT"], ["delayed", 0, None], python="waiting"),
    "lease-expired": Row("RETRY 1", ["fetch"], ["waiting", 1, None]),
    "dead": Row("", FAIL, ["failed", 1, "broken"], BROKEN),
    "dead-unkept": Row(UNKEPT, FAIL, ["failed", 1, "broken"], BROKEN),
    "dead-discarded": Row("", [*FAIL, "discard"], ["failed", 0, None], NO_ERROR),
    "succeeded": Row("", SUCCEED, ["succeeded", 0, None], 42),
    "cancelled": Row("", ["CANCEL $"], ["cancelled", 0, None], NO_ERROR),
    "expired": Row("TTL 1", [], ["expired", 0, None], NO_ERROR),
    "forgotten": Row(UNKEPT, ["fetch", "ACKJOB $"], ["unknown", 0, None], "forgotten"),
    "redriven": Row("", REDRIVE, ["waiting", 0, None]),
    "dead-again": Row(
        UNKEPT, [*REDRIVE, "fetch", "NACK $ DEAD REASON again"], ["failed", 1, "again"], {"failed": "again"}
    ),
    "redriven-twice": Row(UNKEPT, [*REDRIVE * 2, "fetch"], ["running", 1, None]),
    "redriven-twice-succeeded": Row("", [*REDRIVE * 2, *SUCCEED], ["succeeded", 0, None], 42),
}


def live(nodes, queue, row):
    """Add a job, and lead it through its steps, with a worker at another node each time. Return its first ID."""
    member = nodes[0].ask("ADDJOB", "members", "null", 0).decode()
    options = "" if row.options == UNKEPT else f"KEEP 600 {row.options}".replace("$", member)
    first = latest = nodes[0].ask("ADDJOB", queue, "null", 0, *options.split()).decode()
    node, places = nodes[0], itertools.islice(itertools.cycle(nodes), 1, None)
    for step in row.steps:
        if step == "fetch":
            latest = (node := next(places)).ask("GETJOB", "FROM", queue)[0][1].decode()
        elif step in ("redrive", "discard"):
            words = ["ENQUEUE" if step == "redrive" else "CANCEL", "IN", queue, "STATE", "dead"]
            wait_until(lambda node=node, words=words: node.ask(*words), "there is a dead letter")
        else:
            node.ask(*step.replace("@", queue).replace("$", latest).split())
    return first


def assert_settles(observe, expected):
    deadline = time.monotonic() + PATIENCE
    while (seen := observe()) != expected and time.monotonic() < deadline:
        time.sleep(0.05)
    assert seen == expected


def show_calls(nodes):
    counts = (re.search(rb"cmdstat_show:calls=(\d+)", node.ask("INFO", "commandstats")) for node in nodes)
    return sum(int(count[1]) for count in counts if count)


@pytest.fixture(params=PROGRAMS)
def language(request):
    return request.param


@pytest.fixture
def ask(language, cleanup):
    process = subprocess.Popen(
        PROGRAMS[language], env=ENVIRONMENT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    cleanup.callback(cleanup.enter_context(process).kill)

    def ask(url, method, id):
        print(url, method, id, file=process.stdin, flush=True)
        return json.loads(process.stdout.readline())

    return ask


def check_table(language, ask, nodes, urls):
    ids = {name: live(nodes, name, row) for name, row in TABLE.items()}
    for name, row in TABLE.items():
        state, *rest = row.status
        status = [row.python if language == "python" and row.python else state, *rest]
        # The handles of the packages have the URL-safe spelling.
        id = ids[name][:11] + ids[name][11:35].replace("+", "-").replace("/", "_") + ids[name][35:]
        assert_settles(lambda id=id, name=name: (name, [ask(url, "status", id) for url in urls]), (name, [status] * 5))
        if row.result:
            assert ask(urls[0], "result", id) == row.result, name
        views = [node.ask("SHOW", id) for node in nodes]
        assert ask(urls[-1], "cancel", id) == (state == "cancelled" or not row.result), (name, views)
        if not row.result:
            after = ["unknown" if row.options == UNKEPT else "cancelled", 0, None]
            assert_settles(lambda id=id, name=name: (name, ask(urls[1], "status", id)), (name, after))


def test_the_table_behind_a_load_balancer(language, ask, cleanup):
    nodes = start_cluster(cleanup, 5, is_hidden=True)
    url = cleanup.enter_context(Balancer([node.port for node in nodes])).address
    check_table(language, ask, nodes, [url] * 5)
    snoozed = live(nodes, "failed-and-snoozed", Row("", [*REFUSE, "fetch", "NACK $ DELAY 600 NOCOUNT"], []))
    assert_settles(lambda: ask(url, "status", snoozed)[0], "retrying" if language == "python" else "delayed")
    id, before = live(nodes, "q", TABLE["redriven-twice"]), show_calls(nodes)
    assert (ask(url, "status", id)[0], show_calls(nodes) - before) == ("running", 1)


def test_a_silent_holder_fails_no_call_at_another_node(language, ask, cleanup):
    holder, *others = nodes = start_cluster(cleanup, 3, is_hidden=True)
    url = cleanup.enter_context(Balancer([node.port for node in others])).address
    id = holder.ask("ADDJOB", "q", "null", 0, "REPLICATE", 1, "KEEP", 600).decode()
    holder.process.send_signal(signal.SIGSTOP)
    status = ["unknown", 0, None]
    assert [ask(url, method, id) for method in ("status", "status", "cancel")] == [status, status, False]
    holder.process.send_signal(signal.SIGCONT)
    wait_until(lambda: all(node.sees(2) for node in nodes), "the node is back")
    assert_settles(lambda: ask(url, "cancel", id), True)


@pytest.mark.parametrize("rules", ["~* +@all -show", "%W~q +@all"])
def test_a_user_who_may_not_see_the_job_is_told_so(rules, ask, cleanup):
    [node] = start_cluster(cleanup, 1)
    node.ask("ACL", "SETUSER", "web", "on", ">secret", *rules.split())
    assert ask(f"disque://web:secret@{node.address}", "status", live([node], "q", TABLE["waiting"])) == "denied"
