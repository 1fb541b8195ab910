"""The failures that known defects cause. They are reported, but do not fail the run. Remove a row with its fix."""

from fnmatch import fnmatchcase

from .result import Symptom

# The symptom, the drills that may show it, and the defect.
EXPECTED_FAILURES: list[tuple[Symptom, str, str]] = [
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
]


def known_defects(drill: str) -> dict[Symptom, str]:
    return {
        symptom: defect
        for symptom, patterns, defect in EXPECTED_FAILURES
        if any(fnmatchcase(drill, pattern) for pattern in patterns.split())
    }
