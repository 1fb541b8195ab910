"""Runs workers of both kinds in tests."""

import asyncio
import logging
import pathlib
import subprocess
import sys
import tempfile
import threading

import disque
from disque import asyncio as aio
from support import ServerTest


class WorkerTest(ServerTest):
    """One server. A subclass that sets `package` runs the same tests with the asyncio worker."""

    package = disque
    server_options = ()

    def setUp(self):
        self.node = self.server(*self.server_options)
        self.disque = self.client(self.node)
        self.worker = self.package.Worker(self.node.address)
        self.logged = []
        logger, handler = logging.getLogger("disque.worker"), logging.Handler()
        handler.emit = lambda record: self.logged.append(record.getMessage())
        logger.addHandler(handler)
        self.addCleanup(logger.removeHandler, handler)

    def has_logged(self, text):
        return any(text in line for line in self.logged)

    def start(self):
        """Return a function that stops the worker and waits for it."""
        worker = self.worker
        thread = threading.Thread(target=(lambda: asyncio.run(worker.run())) if self.package is aio else worker.run)
        thread.start()

        def stop():
            if thread.is_alive():
                worker.stop()
                thread.join()

        self.addCleanup(stop)
        return stop

    def program(self, code, *arguments):
        """Start Python in a directory with `code` as app.py, after a line that sets ADDRESS."""
        directory = pathlib.Path(self.enter(tempfile.TemporaryDirectory()))
        (directory / "app.py").write_text(f"ADDRESS = {self.node.address!r}\n{code}")
        command = [sys.executable, "-u", *(arguments or ["app.py"])]
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        process = self.enter(subprocess.Popen(command, cwd=directory, **output))
        self.addCleanup(process.kill)
        return process
