"""The worker's code for macOS, in a Python on Linux that imitates what macOS lacks."""

import os
import pathlib
import signal
import sys
import tempfile
from unittest import mock

import disque
from servers import PATIENCE
from workers import WorkerTest

#: As `sitecustomize`, this runs in the supervisor and in each worker process.
IMITATION = """
import errno, os, select, socket, sys
import disque.cli
sys.platform = "darwin"
del select.poll
vars(os).pop("memfd_create", None)

def hide_proc(event, arguments):
    if event in ("open", "os.listdir") and str(arguments[0]).startswith("/proc"):
        raise FileNotFoundError(arguments[0])
sys.addaudithook(hide_proc)

def getsockopt(self, *option, real=socket.socket.getsockopt):
    if option == (socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
        raise OSError(errno.ENOPROTOOPT, "Protocol not available")
    if option[:2] == (socket.IPPROTO_TCP, 0x106):
        return bytes([real(self, socket.SOL_SOCKET, socket.SO_ACCEPTCONN)])
    return real(self, *option)
socket.socket.getsockopt = getsockopt
"""
APPLICATION = """
import os, socket, time, disque
worker, importer = disque.Worker(ADDRESS), os.getpid()
worker.task(queue="method")(lambda: "spawn" if importer == os.getpid() else "fork")
worker.task(queue="hang", time_limit=0.1)(lambda: time.sleep(600))
"""
SERVER = """
import asyncio, signal, disque.asyncio
disque.asyncio._signals.LINGER = 0
worker = disque.asyncio.Worker(ADDRESS)
worker.on("q")(lambda job: signal.raise_signal(signal.SIGTERM))
async def main():
    server = await asyncio.start_server(print, "127.0.0.1", 0)
    await worker.run()
    await server.serve_forever()
asyncio.run(main())
"""


class MacOS(WorkerTest):
    def setUp(self):
        super().setUp()
        if sys.platform != "darwin":
            directory = self.enter(tempfile.TemporaryDirectory())
            pathlib.Path(directory, "sitecustomize.py").write_text(IMITATION)
            self.enter(mock.patch.dict(os.environ, PYTHONPATH=os.pathsep.join([directory, *sys.path])))

    def command(self, *options, code=""):
        process = self.program(APPLICATION + code, "-m", "disque", "app", "--processes", "2", *options)
        self.addCleanup(process.wait, PATIENCE)
        self.addCleanup(process.terminate)

    def result(self, queue):
        return self.worker.task(queue=queue, max_attempts=1)(lambda: None).enqueue().result(PATIENCE)

    def test_processes_are_spawned_and_replaced(self):
        self.command("--max-memory", "10gb")
        self.assertRaisesRegex(disque.JobFailed, "time-limit", self.result, "hang")
        self.assertEqual(self.result("method"), "spawn")

    def test_an_application_that_listens_on_a_port_is_forked(self):
        self.command(code="metrics = socket.create_server(('127.0.0.1', 0))")
        self.assertEqual(self.result("method"), "fork")

    def test_a_signal_ends_a_program_that_goes_on_serving(self):
        self.disque.add("q", "x")
        self.assertEqual(self.program(SERVER).wait(PATIENCE), -signal.SIGTERM)
