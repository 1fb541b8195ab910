"""Sends a table of ordinary values as arguments and as results, within each language and between them.

Each language has a program with its rows, and rows with the same name also run between languages. A row has two cases,
each with its own task. `PROGRAM work URL DEPLOY-WINDOW` prints their names as JSON, and serves them. With `produce`, it
reads such names, runs the cases, and prints the grade of each: `exact`, `equal` if only the record of unset fields
differs, or else what went wrong. Within one language, arguments must be exact. A result names no unset fields.
"""

import json

import pytest
from processes import start_cluster
from programs import VALUES, can_send, start_values

PAIRS = [(producer, worker) for worker in VALUES for producer in VALUES if can_send(producer, worker)]


@pytest.mark.parametrize(("producer", "worker"), PAIRS)
def test_values_arrive(producer, worker, cleanup):
    [node] = start_cluster(cleanup, 1)
    names = start_values(cleanup, worker, "work", node.url).stdout.readline()
    grades = json.loads(start_values(cleanup, producer, "produce", node.url).communicate(names)[0])
    if (producer, worker) == ("node", "python"):
        # Python leaves out an unset None, as "unset optional field" needs, and a result has no schema that restores it.
        assert grades.pop("result: unset nullable field") == "got { name: 'a' }"
    exact = {case for case in grades if producer == worker and not case.startswith("result: ")}
    wrong = {case: grade for case, grade in grades.items() if grade != "exact" and (case in exact or grade != "equal")}
    assert grades and not wrong
