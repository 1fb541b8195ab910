"""Checks on three nodes that with `rerun`, every key's latest version is indexed, also after faults.

Each language has a program with the task `reindex`. `PROGRAM rerun URL` and `PROGRAM plain URL` enqueue it for each
key that they read, with or without `rerun`, and print `ok` or the error. `PROGRAM work URL` runs it: it reads the file
`version-KEY`, and waits while the file `hold` exists, which it shows with `held-KEY`. It adds `start KEY`,
`indexed KEY VERSION` and `end KEY` to the file `events`. The first attempt at every fifth version fails.
"""

import pathlib
import random
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from installations import ENVIRONMENT, PYTHON, RUST_PROGRAMS
from processes import start_cluster, wait_until

HERE = pathlib.Path(__file__).resolve().parent
PROGRAMS = {
    "python": [PYTHON, HERE / "versions.py"],
    "node": ["node", HERE / "versions.mjs"],
    "rust": [RUST_PROGRAMS / "versions"],
}
#: A worker runs ten jobs at once, so all keys can be held.
KEYS = "abcdefgh"


class Shop:
    """Three nodes, a producer at each, and a worker at the first, which is the node that fails."""

    def __init__(self, language, role, cleanup, directory):
        self.program, self.cleanup, self.directory = PROGRAMS[language], cleanup, directory
        self.nodes = start_cluster(cleanup, 3, options=["--cluster-node-timeout", "2000"])
        self.healthy = list(self.nodes)
        self.versions = dict.fromkeys(KEYS, 0)
        (directory / "events").touch()
        self.producers = [self.start(role, node) for node in self.nodes]
        self.worker = self.start("work", self.nodes[0])

    def start(self, role, node):
        log = self.cleanup.enter_context((self.directory / f"{role}.log").open("a"))
        streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": log, "text": True}
        process = subprocess.Popen([*self.program, role, node.url], cwd=self.directory, env=ENVIRONMENT, **streams)
        self.cleanup.callback(self.cleanup.enter_context(process).kill)
        return process

    def change(self, keys):
        """Raise the version of each key, and have all producers enqueue it at once, each until it has succeeded."""

        def enqueue(producer, key):
            def succeeds():
                print(key, file=producer.stdin, flush=True)
                return producer.stdout.readline() == "ok\n"

            wait_until(succeeds, "it is enqueued")

        with ThreadPoolExecutor(len(self.producers)) as threads:
            for key in keys:
                self.versions[key] += 1
                (new := self.directory / "new").write_text(str(self.versions[key]))
                new.rename(self.directory / f"version-{key}")
                list(threads.map(enqueue, self.producers, [key] * len(self.producers)))

    def settle(self):
        wait_until(lambda: not any(node.unfinished("reindex") for node in self.healthy), "all jobs have ended")

    def change_during_runs(self, fault):
        self.change(random.Random(1).choices(KEYS, k=30))
        self.settle()
        (self.directory / "hold").touch()
        self.change(KEYS)
        wait_until(lambda: len(list(self.directory.glob("held-*"))) == len(KEYS), "all keys are running")
        fault(self)
        self.change(KEYS)
        (self.directory / "hold").unlink()
        self.settle()

    def events(self):
        return [line.split() for line in (self.directory / "events").read_text().splitlines()]

    def stale_keys(self):
        return "".join(key for key in KEYS if ["indexed", key, str(self.versions[key])] not in self.events())


def kill_worker(shop):
    shop.worker.kill()
    shop.start("work", shop.nodes[1])


def kill_node(shop):
    shop.healthy.pop(0).kill()


def freeze_node(shop):
    shop.healthy.pop(0).process.send_signal(signal.SIGSTOP)


def cut_off_node(shop):
    """The node's clients still reach it, and it has a replica of each running job."""
    shop.healthy.pop(0).ask("CONFIG", "SET", "cluster-secret", "0123456789abcdef" * 4, "cluster-auth", "required")


@pytest.mark.parametrize("worker", PROGRAMS)
class TestVersions:
    def test_with_rerun_no_key_is_stale_and_no_runs_overlap(self, worker, cleanup, tmp_path):
        shop = Shop(worker, "rerun", cleanup, tmp_path)
        shop.change_during_runs(lambda shop: None)
        assert shop.stale_keys() == ""
        for key in KEYS:
            runs = [event for event, of, *_ in shop.events() if of == key and event != "indexed"]
            assert runs == ["start", "end"] * (len(runs) // 2)

    @pytest.mark.parametrize("fault", [kill_worker, kill_node, freeze_node, cut_off_node])
    def test_with_rerun_no_key_is_stale_after_a_fault(self, worker, fault, cleanup, tmp_path):
        shop = Shop(worker, "rerun", cleanup, tmp_path)
        shop.change_during_runs(fault)
        assert shop.stale_keys() == ""

    def test_with_only_a_key_a_change_during_a_run_is_lost(self, worker, cleanup, tmp_path):
        shop = Shop(worker, "plain", cleanup, tmp_path)
        shop.change_during_runs(lambda shop: None)
        # A run that fails reads the version again.
        assert shop.stale_keys() == "".join(key for key in KEYS if (shop.versions[key] - 1) % 5)
