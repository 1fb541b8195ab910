"""What a task leaves behind in either worker: its local variables, and its changes to Sentry's scope."""

import gc
import traceback
import weakref

import disque.asyncio
from servers import PATIENCE, eventually
from workers import WorkerTest

SENTRY = """
import logging, sentry_sdk, PACKAGE
from sentry_sdk.integrations.logging import LoggingIntegration

class Printing(sentry_sdk.transport.Transport):
    def capture_envelope(self, envelope):
        if (event := envelope.get_event()) and "exception" in event:
            print("event", event.get("user"), event.get("tags"))

integrations = [LoggingIntegration(event_level=logging.ERROR)]
sentry_sdk.init(transport=Printing(), integrations=integrations, auto_enabling_integrations=False)
sentry_sdk.set_tag("app", "shop")
worker = PACKAGE.Worker(ADDRESS)

@worker.task
def fail(user):
    if user:
        sentry_sdk.set_user({"id": user})
    raise KeyError
"""


class Threads(WorkerTest):
    def test_sentry_gets_the_tags_of_the_application_and_only_the_user_of_the_job(self):
        process = self.program(SENTRY.replace("PACKAGE", self.package.__name__), "-m", "disque", "app", "--threads=1")
        task = self.worker.task(queue="fail", max_attempts=1)(lambda user: None)
        for user in ("alice", None):
            self.assertRaises(disque.JobFailed, task.enqueue(user).result, PATIENCE)
        process.terminate()
        events = [line for line in process.communicate(timeout=PATIENCE)[0].splitlines() if line.startswith("event")]
        self.assertEqual(events, ["event {'id': 'alice'} {'app': 'shop'}", "event None {'app': 'shop'}"])

    def test_local_variables_are_freed_after_a_chained_exception(self):
        references = []

        def parse():
            references.append(weakref.ref(rows := set()))
            rows.pop()

        def load():
            try:
                parse()
            except KeyError as error:
                last_error = error
            raise ValueError from last_error

        async def load_async():
            load()

        tasks = [self.worker.task(max_attempts=1)(function) for function in (load, load_async)]
        gc.disable()
        self.addCleanup(gc.enable)
        self.start()
        for task in tasks:
            self.assertRaisesRegex(disque.JobFailed, "ValueError", task.enqueue().result, PATIENCE)
            eventually(lambda: references[-1]() is None, f"those of {task.queue} are freed")

    def test_a_log_record_keeps_the_local_variables(self):
        @self.worker.task(max_attempts=1)
        def charge(order):
            raise KeyError

        with self.assertLogs("disque.worker") as logs:
            stop = self.start()
            self.assertRaises(disque.JobFailed, charge.enqueue(17).result, PATIENCE)
            stop()
        [frames] = [list(traceback.walk_tb(record.exc_info[2])) for record in logs.records if record.exc_info]
        self.assertEqual(dict(frames[-1][0].f_locals), {"order": 17})


class Asyncio(Threads):
    package = disque.asyncio
