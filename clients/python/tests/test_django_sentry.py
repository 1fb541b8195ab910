"""The guide's setting sends the failures of Django's tasks to Sentry."""

import os
import pathlib
import re
import subprocess
import sys
import tempfile

from servers import eventually
from support import ServerTest

GUIDE = pathlib.Path(__file__).parents[1] / "django.md"
SETTINGS = """
import logging, sentry_sdk
from sentry_sdk.integrations.logging import LoggingIntegration

class Printing(sentry_sdk.transport.Transport):
    def capture_envelope(self, envelope):
        if (event := envelope.get_event()) and "exception" in event:
            print("event", event["exception"]["values"][-1]["value"], flush=True)

sentry_sdk.init(transport=Printing(), integrations=[{integration}])
INSTALLED_APPS = ["disque.django"]
OPTIONS = {{"url": "{address}", "attempts": 2, "backoff": 0.01}}
TASKS = {{"default": {{"BACKEND": "disque.django.DisqueBackend", "OPTIONS": OPTIONS}}}}
"""
TASKS = """
from django.tasks import task

@task(takes_context=True)
def fail(context):
    raise ValueError(f"attempt {context.attempt}")
"""


class Sentry(ServerTest):
    def test_each_failed_attempt_is_one_event(self):
        server, root = self.server(), pathlib.Path(self.enter(tempfile.TemporaryDirectory()))
        [integration] = re.findall(r"`(LoggingIntegration\(.*?\))`", GUIDE.read_text())
        (root / "settings.py").write_text(SETTINGS.format(integration=integration, address=server.address))
        (root / "shop.py").write_text(TASKS)
        options = {"cwd": root, "env": os.environ | {"DJANGO_SETTINGS_MODULE": "settings"}, "text": True}
        enqueue = "import django; django.setup(); import shop; shop.fail.enqueue()"
        subprocess.run([sys.executable, "-c", enqueue], check=True, **options)
        command = [sys.executable, "-m", "django", "disque_worker"]
        worker = self.enter(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, **options))
        self.addCleanup(worker.kill)
        # Sentry imports all its integrations first, which can take a busy machine longer than a test waits.
        first = next(line for line in worker.stdout if line.startswith("event"))
        client = self.client(server)
        eventually(lambda: client.dead_letters("default"), "it has failed for good")
        worker.terminate()
        events = [line.strip() for line in (first, *worker.stdout) if line.startswith("event")]
        self.assertEqual(events, ["event attempt 1", "event attempt 2"])
