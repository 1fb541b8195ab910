"""Adds a job for each address on standard input."""

import json
import sys
import uuid

from connection import call

for to in map(str.strip, sys.stdin):
    # The key names this one enqueue, so a resend adds no second job. The window keeps it after the job has finished.
    job = call("ADDJOB", "emails", json.dumps({"to": to}), 2000, "DEDUP", uuid.uuid4().hex, "WINDOW", "2m")
    print("added", job, "for", to, flush=True)
