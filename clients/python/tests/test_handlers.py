"""A job is acknowledged only after the body of its handler has run."""

import asyncio
import functools
import logging
import pathlib
import subprocess
import sys
import tempfile

from disque import Disque, Worker
from disque import asyncio as aio
from servers import PATIENCE, eventually
from support import ServerTest


async def echo(job):
    await asyncio.sleep(0)
    return job.body


async def returns_coroutine(job):
    return echo(job)


async def fails(job):
    raise RuntimeError("failed")


async def cancelled(job):
    raise asyncio.CancelledError


def generator(job):
    yield


async def async_generator(job):
    yield


async def returns_generator(job):
    return generator(job)


class AsyncCallable:
    async def __call__(self, job):
        return job.body


class GeneratorCallable:
    def __call__(self, job):
        yield


class CustomAwaitable:
    def __init__(self, job):
        self.job = job

    def __await__(self):
        return echo(self.job).__await__()


class ThreadWorker(ServerTest):
    def make_worker(self, address):
        return Worker(address, threads=4)

    def run_worker(self, worker):
        worker.run()

    def start(self, handlers):
        address = self.server().address
        worker = self.make_worker(address)
        for queue, handler in handlers.items():
            worker.on(queue)(handler)
        self.fork(lambda: (logging.disable(), self.run_worker(worker)))
        return Disque(address)

    def test_awaitables_run(self):
        handlers = {
            "async-def": echo,
            "partial": functools.partial(echo),
            "object": AsyncCallable(),
            "sync-wrapper": lambda job: echo(job),
            "async-wrapper": returns_coroutine,
            "custom": CustomAwaitable,
        }
        with self.start(handlers) as client:
            results = {queue: client.call(queue, "ran", timeout=PATIENCE) for queue in handlers}
        self.assertEqual(results, dict.fromkeys(handlers, b"ran"))

    def test_generator_functions_are_refused(self):
        worker = self.make_worker(self.server().address)
        for handler in (generator, async_generator, GeneratorCallable()):
            for form in (handler, functools.partial(handler)):
                with self.assertRaisesRegex(TypeError, "generator"):
                    worker.on("q")(form)

    def check_job_fails(self, handler):
        with self.start({"q": handler}) as client:
            job = client.add("q", "x")

            def was_nacked():
                details = client.show(job)
                self.assertIsNotNone(details, "the job was acknowledged")
                return details["nacks"] > 0

            eventually(was_nacked, "the job fails")

    def test_returned_generators_fail_the_job(self):
        for handler in (lambda job: generator(job), lambda job: async_generator(job), returns_generator):
            self.check_job_fails(handler)

    def test_exception_in_a_coroutine_fails_the_job(self):
        self.check_job_fails(fails)
        self.check_job_fails(cancelled)


class AsyncioWorker(ThreadWorker):
    def make_worker(self, address):
        return aio.Worker(address, tasks=4)

    def run_worker(self, worker):
        asyncio.run(worker.run())


class CommandLine(ServerTest):
    def test_async_handler_runs_in_several_processes(self):
        address = self.server().address
        with tempfile.TemporaryDirectory() as directory, Disque(address) as client:
            pathlib.Path(directory, "tasks.py").write_text(
                f"import disque\nworker = disque.Worker({address!r})\n"
                "@worker.on('q')\nasync def echo(job): return job.body\n"
            )
            command = [sys.executable, "-m", "disque", "tasks:worker", "--processes", "2", "--log-level", "error"]
            process = subprocess.Popen(command, cwd=directory)
            self.addCleanup(process.wait)
            self.addCleanup(process.terminate)
            self.assertEqual(client.call("q", "ran", timeout=PATIENCE), b"ran")
