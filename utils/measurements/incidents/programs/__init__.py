"""The producers and workers of the drills. Each runs as a process of its own, and writes to the ledger."""

# tasks.cjs repeats these values.
# The attempts of a failing task. They take 15 seconds, and stand in for the default, which takes two hours.
ATTEMPTS = 5
RESULT_BYTES = 50_000
# While this file exists in the drill's folder, the task `call` fails with this text.
SERVICE_DOWN_FILE = "service-down"
SERVICE_ERROR = "the billing service is down"
