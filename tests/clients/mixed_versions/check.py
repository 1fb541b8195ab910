"""Runs callbacks with every mix of today's servers, producers and workers and those of a release.

    DISQUE_SERVER=... DISQUE_NODE_PACKAGE=clients/node python check.py RELEASE RELEASED-SERVER

The release must be one that has callbacks, but not AFTER. It needs today's Python package with Django.
"""

import compileall
import itertools
import json
import os
import subprocess
import sys
import tempfile
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

from disque import Disque, Refused
from disque.testing import TemporaryServer

HERE = Path(__file__).resolve().parent
NODE_PACKAGE = Path(os.environ["DISQUE_NODE_PACKAGE"]).resolve()
#: Only a failing case waits this many seconds.
TIMEOUT = 60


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
        environment = dict(os.environ)
        if self.released:
            environment["PYTHONPATH"] = str(self.released / "clients/python/src")
            environment["DISQUE_NODE_PACKAGE"] = str(self.released / "clients/node")
        program = ["node"] if self.kind == "node" else [sys.executable]
        program.append(HERE / {"node": "app.mjs", "python": "app.py", "django": "django_app.py"}[self.kind])
        return subprocess.Popen([*program, *arguments], env=environment, stdout=subprocess.PIPE)


def unpack(release, folder):
    paths = ["clients/python/src", "clients/node/src", "clients/node/package.json"]
    archive = subprocess.check_output(["git", "archive", release, *paths], cwd=HERE.parents[2])
    subprocess.run(["tar", "--extract", "--directory", folder], input=archive, check=True)
    compileall.compile_dir(folder / "clients/python/src", quiet=1)
    (folder / "clients/node/node_modules").symlink_to(NODE_PACKAGE / "node_modules")


def wait_until(condition):
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, "it did not happen in time"
        time.sleep(0.02)


def check_callback(client, member, callback, *, is_held):
    if is_held:
        assert "after" in client.show(callback), client.show(callback)
    else:
        wait_until(lambda: client.show(callback)["additional-deliveries"] > 0)
    assert client.history(callback) == []
    client.ack(member)
    [end] = client.wait(callback, timeout=TIMEOUT)
    assert end.reason == "acknowledged" and member.encode() in end.result, end


def check_only_if_succeeded(client, member, callback, *, succeeds, is_understood):
    """The function never fails, so a dead letter means that it has not run."""
    client.ack(member) if succeeds else client.cancel(member)
    [end] = client.wait(callback, timeout=TIMEOUT)
    assert end.reason == ("acknowledged" if succeeds and is_understood else "dead"), end


def check_plain_option(client, member):
    try:
        client.add("plain", "x", after=[member])
    except Refused as error:
        assert "0.7.0" in str(error) or "too old" in str(error), error
    else:
        raise AssertionError("the job was added")


def case(name, check, *arguments, **options):
    try:
        check(*arguments, **options)
    except Exception:
        traceback.print_exc()
        print(f"not ok mixed versions: {name}\n", end="", flush=True)
    else:
        print(f"ok mixed versions: {name}\n", end="", flush=True)


def cases_of_producer(label, client, address, producer, workers, *, has_after):
    # With `None`, the callback runs however its member ends.
    plans = list(itertools.product(workers, [None] if producer.released else [None, True, False]))
    callbacks = [[worker.name, succeeds is not None] for worker, succeeds in plans]
    output, _ = producer.start(address, "produce", json.dumps(callbacks)).communicate()
    for (worker, succeeds), ids in zip(plans, json.loads(output), strict=True):
        name = f"{label}, {producer.name} to {worker.name}"
        if succeeds is None:
            yield partial(case, name, check_callback, client, *ids, is_held=has_after and not producer.released)
        else:
            name += f", only if succeeded, after {'a success' if succeeds else 'a failure'}"
            expected = {"succeeds": succeeds, "is_understood": not worker.released}
            yield partial(case, name, check_only_if_succeeded, client, *ids, **expected)


def check_servers(label, programs, packages, *, has_after):
    with ExitStack() as stack:
        first, *others = (stack.enter_context(TemporaryServer(program=program)) for program in programs)
        address = f"127.0.0.1:{first.port}"
        client = stack.enter_context(Disque(address))
        for other in others:
            client.command("CLUSTER", "MEET", "127.0.0.1", other.port)
        wait_until(lambda: f"cluster_reachable_nodes:{len(others)}" in client.command("INFO").decode())
        for package in packages:
            stack.callback(stack.enter_context(package.start(address, "work", package.name)).kill)
        # The cases mostly wait for a worker's next check.
        with ThreadPoolExecutor(16) as threads:
            for producer in packages:
                workers = list(filter(producer.can_send_to, packages))
                for run in cases_of_producer(label, client, address, producer, workers, has_after=has_after):
                    threads.submit(run)
        if not has_after:
            case(f"{label}, a plain job is refused", check_plain_option, client, client.add("member", "x"))


def main():
    release, released = sys.argv[1:]
    current = os.environ["DISQUE_SERVER"]
    with tempfile.TemporaryDirectory(prefix="disque-released-") as folder:
        unpack(release, Path(folder))
        packages = [Package(*each) for each in itertools.product(["python", "node", "django"], [None, Path(folder)])]
        check_servers("current server", [current], packages, has_after=True)
        check_servers("released server", [released], packages, has_after=False)
        check_servers("mixed cluster", [current, released], packages, has_after=False)


if __name__ == "__main__":
    main()
