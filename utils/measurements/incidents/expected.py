"""The failures that known defects cause. They are reported, but do not fail the run. Remove a row with its fix."""

from fnmatch import fnmatchcase

from .result import Symptom

# The symptom, the drills that may show it, and the defect.
EXPECTED_FAILURES: list[tuple[Symptom, str, str]] = [
    (Symptom.UNNAMED, "*", "the server reports no conditions"),
    (Symptom.LOST, "replace-all-pause", "a replaced node is never marked as failed"),
    (Symptom.UNDER_REPLICATED, "empty-disk replace-all-*", "a replaced node is never marked as failed"),
    (Symptom.STALLED, "empty-disk", "a replaced node is never marked as failed"),
    (Symptom.TOOL_FAILED, "replace-all-wait", "there is no --cluster wait"),
    (Symptom.TOOL_FAILED, "replace-all-pause", "--cluster remove fails while a second replaced node is listed"),
    (Symptom.LOST, "redrive-*", "a moved job expires while it waits for a replica"),
    (Symptom.DUPLICATED, "removed-node-boots stale-node-first", "a node delivers before it has met a peer"),
    (Symptom.NO_REPLY, "hung-disk-requests", "a hung disk is not treated as a failed one"),
    (Symptom.MISLEADING, "read-only-disk", "changes take effect although they report an error"),
    (Symptom.REFUSED, "results-* stack-traces-*", "results and stack traces outrank jobs"),
    (Symptom.NOT_CLEARED, "results-3-nodes stack-traces-3-nodes", "results and stack traces outrank jobs"),
    (Symptom.STALLED, "stack-traces-*", "results and stack traces outrank jobs"),
    (Symptom.DEAD_LETTERED, "stack-traces-*", "results and stack traces outrank jobs"),
    (Symptom.MISLEADING, "stack-traces-*", "a full node drops whole error texts"),
    (Symptom.STALLED, "full-of-chains-*", "a full node refuses successors"),
    (Symptom.DUPLICATED, "full-of-chains-*", "a full node refuses successors"),
    (Symptom.DEAD_LETTERED, "full-of-chains-*", "a full node refuses successors"),
    (Symptom.NOT_CLEARED, "full-of-chains-3-nodes", "a full node refuses successors"),
    (Symptom.MISLEADING, "full-of-chains-3-nodes", "NOREPL does not say that the other nodes are full"),
    (Symptom.DEAD_LETTERED, "rolling-deploy", "an old Python worker rejects a new argument"),
    (Symptom.STALLED, "hung-tasks-python", "hung tasks use up a Python worker's threads"),
    (Symptom.DEAD_LETTERED, "crashing-tasks-*", "a crash counts against every task of the process"),
]


def known_defects(drill: str) -> dict[Symptom, str]:
    return {
        symptom: defect
        for symptom, patterns, defect in EXPECTED_FAILURES
        if any(fnmatchcase(drill, pattern) for pattern in patterns.split())
    }
