"""Today's workers run the calls and callbacks that each release has added, and its clients read their stored results.

php/test_recorded.py and outbox/test_stacks.py do the same for PHP and for the rows of the outbox.
"""

import json

import pytest
import recordings
from disque import Disque
from processes import PATIENCE, start_cluster
from programs import CELERY, DJANGO_TASKS, INTEROPERATION, TRACED, start

short = pytest.mark.short
DJANGO_RESULTS = {
    "waiting": ["SUCCESSFUL", [1], {"divisor": 10}, 0.1],
    "succeeded": ["SUCCESSFUL", [1], {"divisor": 10}, 0.1],
    "failed": ["FAILED", [1], {"divisor": 0}, "builtins.ZeroDivisionError"],
    "callback": ["SUCCESSFUL", ["größe ✓"], {}, ["größe ✓", 0.1]],
    "after a success": ["SUCCESSFUL", ["größe ✓"], {}, ["größe ✓", 0.1]],
}


@pytest.fixture
def node(cleanup):
    return start_cluster(cleanup, 1)[0]


def tasks(case):
    """Return the writer, the release and the commands of each record of this case."""
    records = [(writer, *each) for writer in INTEROPERATION for each in recordings.load(f"tasks-{writer}")]
    assert (found := [(writer, release, commands) for writer, release, name, commands in records if name == case])
    return found


def outcome(node, id):
    with Disque(node.address) as client:
        [end] = client.wait(id, timeout=PATIENCE)
    return json.loads(end.result or "null") if end.reason == "acknowledged" else end.reason


def expected_outcome(queue, body):
    """In the programs of ../interoperation, job 0 succeeds and job 1 fails."""
    if queue == "divide":
        return 0.1 if json.loads(body)["divisor"] else "dead"
    if queue != "report":
        return {"ping": "pong", "nothing": None}[queue]
    if body.endswith(" only-if-succeeded"):
        return "dead" if "<job 1>" in body else ["all", "succeeded", "0.1"]
    return ["größe ✓", "succeeded", "failed", "0.1"]


@pytest.mark.parametrize(
    "reader", [pytest.param("python", marks=short), pytest.param("node", marks=short), "rust", "go"]
)
def test_recorded_calls_and_callbacks_run(reader, node, cleanup):
    added = [(*record, recordings.replay(node, record[2])) for record in tasks("interoperation")]
    start(cleanup, *INTEROPERATION[reader], "work", node.url)
    for writer, release, commands, ids in added:
        expected = [expected_outcome(queue, body) for _, queue, body, *_ in commands]
        assert [outcome(node, id) for id in ids] == expected, f"{writer} {release}"


@short
@pytest.mark.parametrize("reader", TRACED)
def test_recorded_attributes_and_traces_arrive(reader, node, cleanup):
    start(cleanup, *TRACED[reader], "work", node.url)
    for writer, release, [command] in tasks("traced"):
        [id] = recordings.replay(node, [command])
        trace_id = command[command.index("traceparent") + 1].split("-")[1]
        assert outcome(node, id) == ["süd", trace_id], f"{writer} {release}"


@short
def test_django_runs_recorded_tasks_and_reads_their_results(node, cleanup):
    ids, expected = [], {}
    for release, name, commands in recordings.load("django"):
        queues = [command[1] for command in commands if command[0] == "ADDJOB"]
        jobs = zip(queues, recordings.replay(node, commands), strict=True)
        ids.append([id for queue, id in jobs if queue != "django.results"][-1])
        expected[release, name] = DJANGO_RESULTS[name]
    start(cleanup, *DJANGO_TASKS, node.url, "work", "default")
    output, _ = start(cleanup, *DJANGO_TASKS, node.url, "read", *ids).communicate(timeout=PATIENCE)
    assert expected and dict(zip(expected, json.loads(output), strict=True)) == expected


@short
def test_celery_runs_recorded_tasks_and_reads_their_results(node, cleanup):
    ids = []
    for release, name, commands in recordings.load("celery"):
        # All releases have used the case's name as the task's ID.
        ids.append(f"{name}-{release}")
        recordings.replay(node, [[word.replace(name, ids[-1]) for word in command] for command in commands])
    start(cleanup, *CELERY, node.url, "work")
    output, _ = start(cleanup, *CELERY, node.url, "read", *ids).communicate(timeout=PATIENCE)
    assert ids and json.loads(output) == [0.1] * len(ids)
