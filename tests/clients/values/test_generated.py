"""Sends generated values of generated types through each pair of languages, as arguments and as results.

Each language has a program `PROGRAM ROLE URL FILE`. The file is a list of cases, each with a `type` and its `values`,
as generator.py describes them. Case N has these tasks:

    takes-N   gets `{"value": VALUE}`, and returns its grade
    bare-N    the same with the value as its whole data, which Python cannot be given
    gives-N   gets `{"value": INDEX}`, and returns that value

A grade is the index of the first equal value, as text, or else what has arrived. The role `work` serves the tasks.
`send` enqueues each value to the first two, and prints their IDs by task. `ask` prints the grades of the results.

All values are ordinary, so a refusal fails the test too. The packages' own tests generate those that must be refused.
"""

import contextlib
import json
import os
import random

import generator
import pytest
from installations import LAST_RELEASE
from processes import PATIENCE, start_cluster, wait_until
from programs import GENERATED, start

from resp import Client

SEED = int(os.environ.get("DISQUE_SEED", "1"))
#: The other languages must be compiled first, and have only the first types.
SCRIPTS = {"python", "node"}
RELEASED = {
    "PYTHONPATH": str(LAST_RELEASE / "clients/python/src"),
    "DISQUE_NODE_PACKAGE": str(LAST_RELEASE / "clients/node"),
}
WAITS = "waits for a newer worker"


class Stage:
    def __init__(self, cleanup, folder):
        [self.node] = start_cluster(cleanup, 1)
        self.client = cleanup.enter_context(contextlib.closing(Client(self.node.port, PATIENCE)))
        self.cleanup, self.file = cleanup, folder / "cases.json"

    def generate(self, types, values):
        rng = random.Random(SEED)
        cases = [
            {"type": kind, "values": [generator.value(rng, kind) for _ in range(values)]}
            for kind in generator.types(types)
        ]
        self.file.write_text(json.dumps(cases))
        return cases

    def start(self, language, role, **environment):
        return start(self.cleanup, *GENERATED[language], role, self.node.url, self.file, **environment)

    def output(self, language, role, **environment):
        return json.loads(self.start(language, role, **environment).communicate(timeout=PATIENCE)[0])

    def grade(self, id):
        def look():
            shown = self.client.call("SHOW", id)
            job = dict(zip(shown[::2], shown[1::2], strict=True))
            if b"result" in job:
                return json.loads(job[b"result"])
            if job.get(b"last-error", b"").startswith(b"NeedsNewerWorker"):
                return f"{WAITS}: {job[b'body']} {job[b'last-error']}"
            return (b"ended" in job or b"last-error" in job) and str(job)

        return wait_until(look, f"job {id} has run")

    def send(self, producer, worker, **environment):
        sent = self.output(producer, "send", **environment).items()
        return {task: list(map(self.grade, ids)) for task, ids in sent if worker != "python" or "bare" not in task}


@pytest.fixture
def stage(cleanup, tmp_path):
    return Stage(cleanup, tmp_path)


def wrong(cases, grades):
    """Yield the grade of each value that has not arrived, with a description."""
    assert len(grades) >= len(cases)
    for task, of_task in grades.items():
        case = cases[int(task.partition("-")[2])]
        for value, grade in zip(case["values"], of_task, strict=True):
            if grade != str(case["values"].index(value)):
                yield grade, f"{task} {case['type']} {json.dumps(value)}"


def test_the_compiled_types_are_those_of_the_generator():
    assert {path: path.read_text() for path in generator.sources()} == generator.sources()


@pytest.mark.parametrize(
    ("producer", "worker"),
    [
        pytest.param(one, other, marks=[pytest.mark.short] * ({one, other} == SCRIPTS))
        for one in GENERATED
        for other in GENERATED
    ],
)
def test_generated_values_arrive(producer, worker, stage):
    cases = stage.generate(*((50, 4) if {producer, worker} <= SCRIPTS else (generator.COMPILED, 10)))
    stage.start(worker, "work")
    assert not list(wrong(cases, stage.send(producer, worker)))
    assert not list(wrong(cases, stage.output(producer, "ask")))


@pytest.mark.parametrize("worker", sorted(SCRIPTS))
@pytest.mark.parametrize("producer", GENERATED)
def test_a_worker_of_the_last_release_gets_the_value_or_leaves_it(producer, worker, stage):
    cases = stage.generate(generator.COMPILED, 4)
    stage.start(worker, "work", **RELEASED)
    for grade, what in wrong(cases, stage.send(producer, worker)):
        # That package has always coerced a rounded number, and rejected a small one for a BigInt.
        if worker == "node" and ("unsigned" in what or "integer" in what):
            continue
        has_list = "$disque.types" in grade
        assert grade.startswith(WAITS) and (has_list or "bytes" in what or "blob" in what), f"{what}: {grade}"


def test_a_python_producer_of_the_last_release_gets_its_values(stage):
    """It can send only bytes that are UTF-8."""
    cases = [{"type": ["bytes"], "values": [list(b"test"), list("é".encode()), []]}]
    stage.file.write_text(json.dumps(cases))
    stage.start("python", "work")
    assert not list(wrong(cases, stage.send("python", "python", **RELEASED)))
    assert not list(wrong(cases, stage.output("python", "ask", **RELEASED)))


def value_of(vector):
    def convert(value):
        if isinstance(value, dict):
            return {key: list(map(convert, each)) for key, each in value.items()}
        return list(bytes.fromhex(value))

    read = {"integer": int, "text": str, "float": float}.get(vector["type"], convert)
    return read(vector["value"])


def test_rust_reads_the_shared_vectors(stage):
    """The other packages read them in their own tests."""
    vectors = json.loads((generator.CLIENTS / "task-values.json").read_text())["vectors"]
    names, cases = list(generator.NAMED_TYPES), stage.generate(generator.COMPILED, 0)
    for vector in vectors:
        cases[names.index(vector["type"])]["values"] += [] if vector["value"] is None else [value_of(vector)]
    stage.file.write_text(json.dumps(cases))
    stage.start("rust", "work")
    for vector in vectors:
        number = names.index(vector["type"])
        task = f"{'bare' if vector.get('is_bare') else 'takes'}-{number}"
        grade = stage.grade(stage.client.call("ADDJOB", task, vector["json"], 0, "TASKFORMAT", 1))
        expected = WAITS if vector["value"] is None else str(cases[number]["values"].index(value_of(vector)))
        assert grade.partition(":")[0] == expected, f"{vector['about']}: {grade}"
