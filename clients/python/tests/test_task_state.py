"""What a plain function leaves behind in either worker: its local variables, and its changes to Sentry's scope."""

import gc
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

        @self.worker.task(max_attempts=1)
        def load():
            try:
                parse()
            except KeyError as error:
                last_error = error
            raise ValueError from last_error

        gc.disable()
        self.addCleanup(gc.enable)
        self.start()
        self.assertRaisesRegex(disque.JobFailed, "ValueError", load.enqueue().result, PATIENCE)
        eventually(lambda: references[0]() is None, "they are freed")


class Asyncio(Threads):
    package = disque.asyncio
