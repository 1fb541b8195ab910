"""What the installed package contains, and what it says about a beginner's mistakes."""

import importlib.metadata
import json
import pathlib
import pickle
import subprocess
import sys
import unittest

import disque

ROOT = pathlib.Path(__file__).resolve().parents[3]


class Contents(unittest.TestCase):
    def test_the_wheel_has_its_version_and_its_licence(self):
        distribution = importlib.metadata.distribution("disque-client")
        self.assertEqual(disque.__version__, distribution.version)
        self.assertEqual(distribution.read_text("licenses/LICENSE"), (ROOT / "LICENSE").read_text())

    def test_each_package_has_a_current_copy_of_the_licence(self):
        """Packing tools take no file from outside the package's folder, and npm follows no link."""
        for folder in ("python", "python/server", "node"):
            self.assertEqual((ROOT / "clients" / folder / "LICENSE").read_text(), (ROOT / "LICENSE").read_text())

    def test_a_producer_loads_nothing_that_runs_jobs(self):
        source = "import disque, sys; disque.Worker().task(queue='q')(lambda: None); print(*sys.modules)"
        loaded = set(subprocess.check_output([sys.executable, "-c", source], text=True).split())
        self.assertEqual(loaded & {"disque._supervision", "disque._worker._process", "multiprocessing"}, set())


class Mistakes(unittest.TestCase):
    def test_there_is_no_current_job_outside_a_worker(self):
        self.assertRaisesRegex(LookupError, "no job is running here", disque.current_job)

    def test_a_worker_without_tasks_asks_for_their_import(self):
        self.assertRaisesRegex(
            ValueError, "import the modules that use @worker.task", disque.Worker("unused.invalid").run
        )

    def test_two_functions_for_one_queue_are_both_named(self):
        worker = disque.Worker("unused.invalid")
        worker.task(json.dumps)
        for register in (worker.task, worker.on("dumps")):
            self.assertRaisesRegex(ValueError, "json.dumps and _pickle.dumps", register, pickle.dumps)
