"""Adds a job for each address on standard input."""

import json
import sys
import uuid

from connection import call

for to in map(str.strip, sys.stdin):
    # For two minutes, a resend with the same token returns the first job's ID, and adds no second job.
    job = call("ADDJOB", "emails", json.dumps({"to": to}), 2000, "ONCE", uuid.uuid4().hex)
    print("added", job, "for", to, flush=True)
