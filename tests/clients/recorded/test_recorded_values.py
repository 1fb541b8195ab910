"""Today's readers get the values of ../values from the bodies and results that each release has written."""

import contextlib
import itertools
import json
import secrets
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import pytest
import recordings
from processes import PATIENCE, start_cluster, wait_until
from programs import VALUES, can_send, start_values

from resp import Client

#: The other languages must be compiled first.
SHORT = ("python", "django", "node")
#: By reader, writer, release and case: a part of the grade, where the writer's value is not that of the reader's row.
OTHER_VALUES = {
    ("node", "python", "0.6.0", "argument: unset optional field"): "expected string, received null",
    ("node", "python", "0.6.0", "result: unset optional field"): "got { name: 'a', note: null }",
    ("node", "python", "0.7.0", "result: unset nullable field"): "got { name: 'a' }",
    ("node", "python", "0.7.0", "result: wider row"): "got { id: 1, password: 'x' }",
    ("node", "python", "0.7.0", "result: wider rows"): "got [ { id: 1, password: 'x' } ]",
    # Rust leaves a task with an unknown field for a newer worker, and this worker has no deploy window.
    ("rust", "node", "0.6.0", "argument: wider row"): "b'ended': b'dead'",
}


class Record(NamedTuple):
    writer: str
    release: str
    case: str
    #: The body of an argument's job, or a result.
    text: str | None
    options: list[str]


def records_for(reader, cases):
    records = []
    for writer in (each for each in VALUES if can_send(each, reader)):
        for release, case, data in recordings.load(f"values-{writer}"):
            # They hold for the cases that follow.
            if case == "options":
                options = data
            elif case in cases:
                records.append(Record(writer, release, case, data, options))
    return records


def grade_arguments(reader, client, records):
    def add(record):
        queue = "default" if reader == "django" else record.case
        options = [word.replace("<random>", secrets.token_hex(8)) for word in record.options]
        return client.call("ADDJOB", queue, record.text, 0, *options)

    def grade(id):
        shown = client.call("SHOW", id)
        job = dict(zip(shown[::2], shown[1::2], strict=True))
        if b"result" in job:
            return json.loads(job[b"result"])["return_value"] if reader == "django" else json.loads(job[b"result"])
        return (b"ended" in job or job[b"nacks"] or job[b"additional-deliveries"] or b"last-error" in job) and str(job)

    ids = [add(record) for record in records]
    return [wait_until(lambda id=id: grade(id), f"job {id} has run") for id in ids]


def grade_results(reader, node, client, records, cleanup):
    """Answer a producer's jobs with these records, which are of different cases."""
    results = {record.case: record.text for record in records}
    producer = start_values(cleanup, reader, "produce", node.url)
    queues = ["default"] if reader == "django" else results
    with ThreadPoolExecutor(1) as thread:
        output = thread.submit(producer.communicate, json.dumps(list(results)).encode(), PATIENCE)
        while not output.done():
            for queue, id, body in client.call("GETJOB", "TIMEOUT", 20, "FROM", *queues) or []:
                case = json.loads(body)["task"].removeprefix("__main__.") if reader == "django" else queue.decode()
                client.call("ACKJOB", id, *([] if results[case] is None else ["RESULT", results[case]]))
    grades = json.loads(output.result()[0])
    return [grades[record.case] for record in records]


def is_right(reader, record, grade):
    if part := OTHER_VALUES.get((reader, record.writer, record.release, record.case)):
        return part in grade
    # 0.6.0 has marked no field as unset, and 0.7.0 all fields of a stored row.
    lacks_marks = record.release == "0.6.0" or (record.release == "0.7.0" and "stored table row" in record.case)
    # Since jobs have a marker, results name no unset fields.
    lacks_marks |= "TASKFORMAT" in record.options and record.case.startswith("result")
    return grade == "exact" or (grade == "equal" and (record.writer != reader or lacks_marks))


@pytest.mark.parametrize("reader", [pytest.param(each, marks=[pytest.mark.short] * (each in SHORT)) for each in VALUES])
def test_recorded_values_arrive(reader, cleanup):
    [node] = start_cluster(cleanup, 1)
    client = cleanup.enter_context(contextlib.closing(Client(node.port, PATIENCE)))
    worker = start_values(cleanup, reader, "work", node.url)
    records = records_for(reader, json.loads(worker.stdout.readline()))
    arguments, results = [record for record in records if record.case.startswith("argument")], defaultdict(list)
    graded = list(zip(arguments, grade_arguments(reader, client, arguments), strict=True))
    worker.kill()
    worker.wait()
    for record in records:
        if record.case.startswith("result"):
            results[record.case].append(record)
    # A producer runs each case once, so each further record of a case needs another one.
    for turn in (list(filter(None, each)) for each in itertools.zip_longest(*results.values())):
        graded += zip(turn, grade_results(reader, node, client, turn, cleanup), strict=True)
    wrong = [f"{record[:4]}: {grade}" for record, grade in graded if not is_right(reader, record, grade)]
    assert arguments and len(graded) == len(records)
    assert not wrong, "\n".join(wrong)
