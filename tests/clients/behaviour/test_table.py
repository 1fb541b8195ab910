"""Checks the cells of table.toml that need only one node."""

import contextlib
import json
import os
import pathlib
import subprocess

import pytest
from behaviour_table import TABLE, encrypted_urls, follow, live, set_policy
from processes import CA, PATIENCE, start_cluster, wait_until
from relay import Relay
from servers import free_port


def cells(section):
    return pytest.mark.parametrize("cell", TABLE[section].values(), ids=list(TABLE[section]))


@pytest.fixture(scope="module")
def node():
    """It announces an address at which nothing listens, so that a client stays with its relay."""
    with contextlib.ExitStack() as stack:
        yield start_cluster(stack, 1, is_hidden=True)[0]


@pytest.fixture
def queue(request):
    return "".join(letter if letter.isalnum() else "-" for letter in request.node.name)


def show(node, id):
    reply = node.ask("SHOW", id, "GLOBAL")
    values = (value.decode() if isinstance(value, bytes) else value for value in reply[1::2])
    return dict(zip(map(bytes.decode, reply[::2]), values, strict=True))


def word_for(answer):
    return "added" if isinstance(answer, dict) else answer


def enqueue_and_show(cell, ask, node, queue):
    set_policy(node, queue, cell)
    return show(node, ask(node.url, "enqueue", queue, options=cell.get("options", {}))["id"])


@cells("defaults")
def test_defaults(cell, ask, node, queue):
    shown = enqueue_and_show(cell, ask, node, queue)
    assert {name: shown.get(name) for name in cell["shown"]} == {
        name: None if value is False else value for name, value in cell["shown"].items()
    }


def test_a_producer_reads_no_policy(ask, node, queue):
    node.ask("QCONF", "SET", queue, "retry", 7)
    node.ask("ACL", "SETUSER", "web", "on", ">secret", "~*", "+@connection", "+@produce")
    node.ask("ACL", "LOG", "RESET")
    assert show(node, ask(f"disque://web:secret@{node.address}", "enqueue", queue)["id"])["retry"] == 7
    assert b"qconf" not in repr(node.ask("ACL", "LOG")).encode()


@cells("lifetimes")
def test_lifetimes(cell, ask, node, queue):
    assert cell["ttl"][0] <= enqueue_and_show(cell, ask, node, queue)["ttl"] <= cell["ttl"][1]


@cells("failures")
def test_failures(cell, ask, node, queue):
    if "job" in cell:
        id = live([node], queue, {"options": cell["job"]})
    else:
        id = ask(node.url, "enqueue", queue, options=cell["enqueued"])["id"]
    follow([node], queue, id, ["fetch", "NACK $ DELAY 0"] * cell.get("failed", 0))
    assert ask(node.url, "work", queue, does="fail", options=cell.get("options", {})) == cell.get("failed", 0) + 1
    shown = show(node, id)
    if cell["then"] == "dead":
        assert shown["status"] == "failed"
    else:
        assert shown["status"] == "retrying"
        assert cell["then"][0] <= shown["next-requeue-within"] / 1000 <= cell["then"][1]


@cells("attempts")
def test_attempts(cell, ask, node, queue):
    live([node], queue, cell)
    assert ask(node.url, "work", queue, does="echo") == cell["attempt"]


@cells("values")
def test_values(cell, ask, node, queue):
    id = node.ask("ADDJOB", queue, f'{{"value":{cell}}}', 0, "KEEP", 600).decode()
    ask(node.url, "work", queue, does="echo")
    assert json.loads(show(node, id)["result"]) == json.loads(cell)


def test_a_task_that_returns_at_a_shutdown_goes_back_to_its_queue(ask, node, queue):
    id = live([node], queue, {})
    assert ask(node.url, "work", queue, does="outlast") == 1
    wait_until(lambda: show(node, id)["status"] != "running", "the job is settled")
    assert (show(node, id)["status"], show(node, id)["attempt"]) == ("waiting", 0)


@cells("callbacks")
def test_callbacks(cell, ask, node, queue):
    member = live([node], f"{queue}-member", cell)
    answer = ask(node.url, "enqueue", queue, id=member)
    # The server dead-letters a callback whose member has not succeeded.
    wait_until(lambda: show(node, answer["id"])["status"] in ("waiting", "failed"), "the callback is released")
    if cell["state"] == "succeeded":
        ask(node.url, "work", queue, does="echo")
    assert show(node, answer["id"])["status"] == cell["state"]


@cells("replacements")
def test_replacements(cell, ask, node, queue):
    running = live([node], queue, {"options": "DEDUP k", "steps": ["fetch"]})
    assert word_for(ask(node.url, "enqueue", queue, options=cell["options"])) == cell["answer"]
    node.ask("ACKJOB", running)
    if cell["answer"] == "added":
        wait_until(lambda: node.ask("QLEN", queue) == 1, "the new job is queued")


@cells("lost-replies")
def test_lost_replies(cell, ask, node, queue):
    set_policy(node, queue, cell)
    with Relay(node.port) as relay:
        relay.losses = 1
        answer = ask(relay.address, "enqueue", queue, options=cell.get("options", {}))
    assert (word_for(answer), len(relay.adds)) == (cell["answer"], cell["sendings"])
    wait_until(lambda: node.ask("QLEN", queue) == 1, "one job is queued")


@cells("commits")
def test_commits(cell, language, ask, node, queue):
    answer = ask(node.url, "prepared", queue, keep=cell["keep"], steps=cell.get("steps", []))
    assert answer == ("unsupported" if language in ("go", "java") else cell["answer"])


def test_call_raises_at_its_timeout(language, ask, node, queue):
    assert ask(node.url, "call", queue, timeout=0.01) == ("unsupported" if language in ("go", "java") else "timeout")


@pytest.mark.parametrize("name", ["waiting", "dead", "dead-unkept", "succeeded", "cancelled"])
def test_a_handle_refuses_the_job_of_another_task(name, ask, node, queue):
    cell = TABLE["statuses"][name]
    id = live([node], queue, cell)
    for method in ["status", *(["result"] if "result" in cell else [])]:
        assert (method, ask(node.url, method, "another", id=id)) == (method, "invalid")
    assert ask(node.url, "status", queue, id=id)[0] == cell["status"][0]


@pytest.fixture(scope="module")
def complete():
    """Fills in the addresses of a URL, for a node that needs a login."""
    with contextlib.ExitStack() as stack:
        [node], down = start_cluster(stack, 1), f"127.0.0.1:{free_port()}"
        node.ask("ACL", "SETUSER", "web", "on", ">a@/,#?:b", "~*", "+@all")
        node.ask("CONFIG", "SET", "requirepass", "secret")
        yield lambda url: url.replace("NODE", node.address).replace("DOWN", down)


def test_urls(ask, complete):
    for answer, urls in {"added": TABLE["urls"]["accepted"], "invalid": TABLE["urls"]["refused"]}.items():
        assert {url: word_for(ask(complete(url), "enqueue", "q")) for url in urls} == dict.fromkeys(urls, answer)


def test_urls_that_ask_for_tls(ask):
    with encrypted_urls() as urls:
        assert {url: word_for(ask(url, "enqueue", "q")) for url in urls} == dict.fromkeys(urls, "added")


def run_tool(url):
    command = [pathlib.Path(os.environ["DISQUE_SERVER"]).with_name("disque"), "-u", url, "QLEN", "q"]
    ended = subprocess.run(command, capture_output=True, timeout=PATIENCE, env=os.environ | {"SSL_CERT_FILE": CA})
    assert b"secret" not in ended.stderr
    return ended.returncode


def test_urls_of_the_tool(complete):
    for code, urls in {0: TABLE["urls"]["accepted"], 2: TABLE["urls"]["refused"]}.items():
        assert {url: run_tool(complete(url)) for url in urls} == dict.fromkeys(urls, code)
    with encrypted_urls() as urls:
        assert {url: run_tool(url) for url in urls} == dict.fromkeys(urls, 0)
