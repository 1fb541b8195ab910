"""Workers call the methods that a subclass of their client overrides."""

import asyncio
import logging
import queue
import threading
from unittest import mock

import disque
from disque import asyncio as aio
from servers import PATIENCE, eventually
from support import ServerTest


class Threads(ServerTest):
    package = disque

    def setUp(self):
        self.node = self.server()
        self.disque = self.client(self.node)
        self.calls, self.release = queue.SimpleQueue(), threading.Event()
        logging.disable()
        self.addCleanup(logging.disable, logging.NOTSET)

    def recording(self, *names):
        def override(name):
            def method(client, *arguments, **options):
                self.calls.put((name, arguments, options))
                return getattr(self.package.Disque, name)(client, *arguments, **options)

            return method

        return type("Recording", (self.package.Disque,), {name: override(name) for name in names})

    def start(self, client, handler):
        worker = self.package.Worker(client=lambda: client(self.node.address))
        is_async = self.package is aio
        worker.on("q")((lambda job: asyncio.to_thread(handler, job)) if is_async else handler)
        thread = threading.Thread(target=(lambda: asyncio.run(worker.run())) if is_async else worker.run)
        thread.start()
        for step in (thread.join, worker.stop, self.release.set):
            self.addCleanup(step)

    def hold(self, job):
        job.progress("half")
        self.release.wait()

    def test_each_outcome_goes_through_its_method(self):
        errors = {"again": disque.TryAgain("later", delay=60), "end": disque.GiveUp("no"), "bug": KeyError("k")}

        def handle(job):
            if job.text in errors:
                raise errors[job.text]
            return {"a": 1} if job.text == "object" else job.text or None

        self.start(self.recording("ack", "complete", "nack"), handle)
        for body, name, extra, options in [
            ("", "ack", (), {}),
            ("object", "ack", (), {}),
            ("result", "complete", (b"result",), {}),
            ("again", "nack", (), {"delay": 60, "reason": "later"}),
            ("end", "nack", (), {"dead": True, "reason": "GiveUp: no"}),
            ("bug", "nack", (), {"reason": mock.ANY}),
        ]:
            id = self.disque.add("q", body, backoff=60)
            self.assertEqual(self.calls.get(timeout=PATIENCE), (name, (id, *extra), {**options, "token": 1}))

    def test_a_snooze_goes_through_nack_and_still_counts_no_failure(self):
        def handle(job):
            raise disque.Snooze(delay=60)

        id = self.disque.add("q", "x", max_deliveries=1)
        self.start(self.recording("nack"), handle)
        self.assertEqual(self.calls.get(timeout=PATIENCE), ("nack", (id,), {"delay": 60, "token": 1}))
        eventually(lambda: self.disque.show(id)["additional-deliveries"], "it is snoozed")

    def test_a_subclass_of_the_worker_may_keep_its_own_services(self):
        class WithServices(self.package.Worker):
            def __init__(self, **options):
                super().__init__(**options)
                self._services = {"mailer": object()}

        id = self.disque.add("q", "x", keep=60)
        with mock.patch.object(self.package, "Worker", WithServices):
            self.start(self.package.Disque, lambda job: None)
        self.assertEqual(self.disque.wait(id, timeout=PATIENCE)[0].reason, "acknowledged")

    def test_fetching_goes_through_fetch(self):
        self.start(self.recording("fetch"), lambda job: None)
        self.assertEqual(self.calls.get(timeout=PATIENCE)[:2], ("fetch", ("q",)))

    def test_a_renewal_goes_through_working_and_keeps_its_progress(self):
        id = self.disque.add("q", "x")
        self.start(self.recording("working"), self.hold)
        self.assertEqual(self.calls.get(timeout=PATIENCE), ("working", (id,), {}))
        eventually(lambda: "half" in self.disque.show(id).values(), "the progress is shown")

    def test_overrides_that_a_worker_cannot_use_are_bypassed(self):
        class Narrow(self.package.Disque):
            def ack(self, job):
                raise AssertionError

            def working(self, id):
                raise NotImplementedError

        id = self.disque.add("q", "x", keep=60)
        self.start(Narrow, self.hold)
        eventually(lambda: "half" in self.disque.show(id).values(), "the lease is renewed")
        self.release.set()
        self.assertEqual(self.disque.wait(id, timeout=PATIENCE)[0].reason, "acknowledged")

    def test_the_error_of_an_override_is_logged_without_its_repr(self):
        class HttpError(Exception):
            def __str__(self):
                return "status 502"

        class Failing(self.package.Disque):
            def working(self, id):
                raise HttpError({"authorization": "secret"})

        self.disque.add("q", "x")
        logging.disable(logging.NOTSET)
        with self.assertLogs("disque", "WARNING") as logs:
            self.start(Failing, self.hold)
            eventually(lambda: logs.output, "the failure is logged")
        self.assertRegex(logs.output[0], "without it: HttpError: status 502$")


class Asyncio(Threads):
    package = aio
