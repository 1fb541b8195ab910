"""Runs callbacks with every mix of today's servers, producers and workers and those of 0.6.0, which lacks AFTER.

DISQUE_RELEASED_SERVER names the server of 0.6.0.
"""

import itertools
import json
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import pytest
from disque import Disque, Refused
from disque.testing import TemporaryServer
from installations import DJANGO, ENVIRONMENT, RELEASES
from processes import PATIENCE, wait_until

HERE = Path(__file__).resolve().parent
CURRENT, RELEASED = "DISQUE_SERVER", "DISQUE_RELEASED_SERVER"
SERVERS = {"current": [CURRENT], "released": [RELEASED], "mixed": [CURRENT, RELEASED]}


class Package(NamedTuple):
    kind: str
    #: The folder with the release's packages, or `None` for today's.
    released: Path | None

    @property
    def name(self):
        """Also the queue of its worker."""
        return f"{'released' if self.released else 'current'}-{self.kind}"

    def can_send_to(self, other):
        return (self.kind == "django") == (other.kind == "django")

    def start(self, *arguments):
        environment = dict(ENVIRONMENT)
        if self.released:
            environment["PYTHONPATH"] = str(self.released / "clients/python/src")
            environment["DISQUE_NODE_PACKAGE"] = str(self.released / "clients/node")
        program = ["node"] if self.kind == "node" else [DJANGO]
        program.append(HERE / {"node": "app.mjs", "python": "app.py", "django": "django_app.py"}[self.kind])
        return subprocess.Popen([*program, *arguments], env=environment, stdout=subprocess.PIPE)


PACKAGES = [Package(*each) for each in itertools.product(["python", "node", "django"], [None, RELEASES["0.6.0"]])]
# The last item says whether the member succeeds. With `None`, the callback runs however its member ends.
CASES = [
    (producer, worker, succeeds)
    for producer, worker, succeeds in itertools.product(PACKAGES, PACKAGES, [None, True, False])
    if producer.can_send_to(worker) and (succeeds is None or not producer.released)
]


def check_callback(client, member, callback, *, is_held):
    if is_held:
        assert "after" in client.show(callback), client.show(callback)
    else:
        wait_until(lambda: client.show(callback)["additional-deliveries"] > 0, "a worker returns the callback")
    assert client.history(callback) == []
    client.ack(member)
    [end] = client.wait(callback, timeout=PATIENCE)
    assert end.reason == "acknowledged" and member.encode() in end.result, end


def check_only_if_succeeded(client, member, callback, *, succeeds, is_understood):
    """The function never fails, so a dead letter means that it has not run."""
    client.ack(member) if succeeds else client.cancel(member)
    [end] = client.wait(callback, timeout=PATIENCE)
    assert end.reason == ("acknowledged" if succeeds and is_understood else "dead"), end


def start_servers(stack, servers):
    """Return the address of the first server, and a client of it."""
    first, *others = (stack.enter_context(TemporaryServer(program=os.environ[name])) for name in SERVERS[servers])
    client = stack.enter_context(Disque(first.address))
    for other in others:
        client.command("CLUSTER", "MEET", "127.0.0.1", other.port)
    wait_until(lambda: f"cluster_reachable_nodes:{len(others)}" in client.command("INFO").decode(), "the nodes meet")
    return first.address, client


@pytest.fixture(scope="module", params=SERVERS)
def checks(request):
    """The future of each case's check. They run side by side, because they mostly wait for a worker's next poll."""

    def check(ids, producer, worker, succeeds):
        if succeeds is None:
            check_callback(client, *ids, is_held=request.param == "current" and not producer.released)
        else:
            check_only_if_succeeded(client, *ids, succeeds=succeeds, is_understood=not worker.released)

    futures = {}
    with ExitStack() as stack, ThreadPoolExecutor(16) as threads:
        address, client = start_servers(stack, request.param)
        for package in PACKAGES:
            stack.callback(stack.enter_context(package.start(address, "work", package.name)).kill)
        for producer in PACKAGES:
            cases = [case for case in CASES if case[0] == producer]
            callbacks = [[worker.name, succeeds is not None] for _, worker, succeeds in cases]
            output, _ = producer.start(address, "produce", json.dumps(callbacks)).communicate()
            for case, ids in zip(cases, json.loads(output), strict=True):
                futures[case] = threads.submit(check, ids, *case)
    return futures


@pytest.mark.parametrize("case", CASES, ids=lambda case: f"{case[0].name}-to-{case[1].name}-{case[2]}")
def test_callback_waits_for_its_member(checks, case):
    checks[case].result()


@pytest.mark.parametrize("servers", ["released", "mixed"])
def test_plain_job_with_after_is_refused(servers, cleanup):
    _, client = start_servers(cleanup, servers)
    with pytest.raises(Refused, match=r"0\.7\.0|too old"):
        client.add("plain", "x", after=[client.add("member", "x")])
