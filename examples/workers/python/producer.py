"""Adds a job for each address on standard input."""

import json
import sys

from connection import call

for to in map(str.strip, sys.stdin):
    # The key makes a resend return the first job's ID. The window keeps the key after that job has finished.
    job = call("ADDJOB", "emails", json.dumps({"to": to}), 2000, "DEDUP", f"welcome:{to}", "WINDOW", "2m")
    print("added", job, "for", to, flush=True)
