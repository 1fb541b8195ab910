"""A real Celery application with its worker: the broker loses nothing and repeats nothing without a cause."""

import collections
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
import time
import unittest

from disque import Disque, Job
from servers import Server, eventually

HERE = pathlib.Path(__file__).parent


class CeleryBroker(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.server = Server("--appendonly", "yes", "--appendfsync", "always")
        cls.addClassCleanup(cls.server.remove)
        directory = tempfile.TemporaryDirectory()
        cls.addClassCleanup(directory.cleanup)
        cls.done = pathlib.Path(directory.name, "done")
        cls.done.touch()
        os.environ.update(BROKER=f"disque://{cls.server.address}", DONE=str(cls.done))
        import celery_app

        cls.app = celery_app
        cls.worker = None
        cls.start_worker()
        cls.addClassCleanup(lambda: cls.worker.kill())

    @classmethod
    def start_worker(cls) -> None:
        command = [sys.executable, "-m", "celery", "-A", "celery_app", "worker", "--concurrency", "2", "--loglevel", "warning"]
        cls.worker = subprocess.Popen(command, cwd=HERE, start_new_session=True, stderr=subprocess.DEVNULL, stdout=subprocess.DEVNULL)

    def counts(self) -> collections.Counter:
        return collections.Counter(line.split()[0] for line in self.done.read_text().splitlines())

    def at(self, what: str) -> float:
        return next(float(line.split()[1]) for line in self.done.read_text().splitlines() if line.split()[0] == what)

    def test_a_thousand_tasks_and_later_ones_are_done_once_each(self) -> None:
        # Unread results would pile up in the reply queue, ahead of those that other tests wait for.
        begin = time.time()
        # A stall would end a lease of two seconds, which is a cause to repeat a task.
        with self.app.app.connection_for_write(transport_options={"retry": 600}) as connection:
            options = {"connection": connection, "ignore_result": True}
            # A worker that held tasks for later would still have this one at the end.
            self.app.work.apply_async(("never",), countdown=3600, **options)
            for number in range(1000):
                self.app.work.apply_async((f"now-{number}",), **options)
            for number in range(100):
                self.app.work.apply_async((f"later-{number}",), countdown=5, **options)
        wanted = {f"now-{number}": 1 for number in range(1000)} | {f"later-{number}": 1 for number in range(100)}
        for count in range(100, len(wanted) + 1, 100):
            eventually(lambda: len(wanted.keys() & self.counts().keys()) >= count, f"{count} are done")
        # What would be delivered again is neither waiting nor with a worker any more.
        eventually(lambda: self.server.has_done("celery"), "all are acknowledged")
        counts = self.counts()
        self.assertEqual({what: counts[what] for what in wanted}, wanted)
        self.assertTrue(all(self.at(f"later-{number}") >= begin + 4.9 for number in range(100)))

    def test_results_retries_and_remote_control(self) -> None:
        self.assertEqual(self.app.work.delay("result").get(timeout=20), "result")
        self.app.flaky.delay("flaky")
        eventually(lambda: self.counts()["flaky"] == 1, "the third try succeeds")
        inspect = self.app.app.control.inspect(timeout=5)
        eventually(lambda: len(inspect.ping() or {}) == 1, "the worker answers")
        with Disque(self.server.address) as client:
            # The countdown may end before the revocation is sent.
            client.command("PAUSE", "celery", "out")
            try:
                revoked = self.app.work.apply_async(("revoked",), countdown=2)
                revoked.revoke()
            finally:
                client.command("PAUSE", "celery", "none")
        self.app.work.apply_async(("after",), countdown=2.5)
        eventually(lambda: self.counts()["after"] == 1, "the one behind it is done")
        self.assertEqual(self.counts()["revoked"], 0)

    def test_a_task_longer_than_its_lease_runs_once_and_that_of_a_killed_worker_again(self) -> None:
        self.app.slow.delay("long", 5)
        eventually(lambda: self.counts()["long"] == 1, "it is done")
        self.assertEqual(self.counts()["begin-long"], 1)
        self.app.hangs_once.delay("killed")
        eventually(lambda: self.counts()["begin-killed"] == 1, "it has begun")
        os.killpg(self.worker.pid, signal.SIGKILL)
        self.worker.wait()
        type(self).start_worker()
        eventually(lambda: self.counts()["killed"] == 1, "another worker does it")
        self.assertEqual(self.counts()["begin-killed"], 2)

    def test_a_task_that_the_worker_cannot_run_becomes_a_dead_letter(self) -> None:
        self.app.app.send_task("newer", ["secret"], ignore_result=True)
        self.app.work.apply_async(("secret",), serializer="pickle", ignore_result=True)
        self.assertEqual(self.app.work.delay("known").get(timeout=20), "known")
        with Disque(self.server.address) as client:
            eventually(lambda: len(client.dead_letters("celery")) == 2, "both are dead letters")
            letters = client.dead_letters("celery")
            client.ack(*(letter.id for letter in letters))
        expected = ["ContentDisallowed: the task's message is invalid", "NotRegistered: 'newer'"]
        self.assertEqual(sorted(letter.last_error for letter in letters), expected)

    def test_a_cancelled_message_does_not_end_the_renewal_of_other_leases(self) -> None:
        with self.app.app.connection_for_write() as connection:
            client, leases = connection.default_channel.disque, connection.transport.leases
            cancelled, other = (client.add("leases", "x") for _ in range(2))
            client.cancel(cancelled)
            for id in (cancelled, other):
                leases.hold(Job(id, "leases", b"x"), 0)
            leases.renew(client)
            self.assertEqual(client.show(other)["state"], "active")

    def test_a_restarted_server_loses_nothing(self) -> None:
        for number in range(50):
            self.app.work.apply_async((f"restart-{number}",), countdown=1)
        self.server.kill()
        self.server.start()
        eventually(lambda: all(self.counts()[f"restart-{number}"] for number in range(50)), "all are done")


if __name__ == "__main__":
    unittest.main()
