"""The bounds on the CPU time of one event loop iteration. docs/performance.md states each, under "Pauses"."""

USUAL_MS = 10
# For a wide fan-out or pattern, the release of many waiting jobs, and the return of a full node's memory to the system.
LONG_MS = 30
# A command handles all its jobs in one iteration.
MS_PER_AWAITED_JOB = 0.004
MS_PER_REMOVED_JOB = 0.015
