"""The failures that known defects cause. They are reported, but do not fail the run. Remove a row with its fix."""

from fnmatch import fnmatchcase

from .result import Symptom

# The symptom, the drills that may show it, and the defect.
EXPECTED_FAILURES: list[tuple[Symptom, str, str]] = [
    (
        Symptom.DUPLICATED,
        "cut-off-backlog",
        "a cut-off node cannot pass on the acknowledgements of its worker's last seconds",
    ),
    (
        Symptom.LOOKUP_DELAYED,
        "sick-peer-cpu sick-peer-crashes",
        "a lookup waits half a second for a node that has just answered, since it may have the key's only replica",
    ),
]


def known_defects(drill: str) -> dict[Symptom, str]:
    return {
        symptom: defect
        for symptom, patterns, defect in EXPECTED_FAILURES
        if any(fnmatchcase(drill, pattern) for pattern in patterns.split())
    }
