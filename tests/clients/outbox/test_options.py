"""The outbox refuses the options that a direct enqueue refuses, and the server accepts every row that it inserts."""

import json
import os
import pathlib
import random
import subprocess
from datetime import UTC, datetime

import pytest
import sqlalchemy
from disque import DisqueError, Worker
from disque.sqlalchemy import Outbox
from installations import ENVIRONMENT
from processes import PATIENCE, start_cluster
from redis.exceptions import DataError

SEED, CASES = int(os.environ.get("DISQUE_SEED", "1")), 1500
ID = "D-00000000-" + "A" * 24 + "-0001"
LONGEST = 2**31 - 1
SPANS = [None, 0, 0.0006, 0.5, 1, 30, 60, 86_400, LONGEST - 1, LONGEST, LONGEST + 1, 10**15, -1]
NAMES = [None, "", "a", " ", "é😀", "a\0b", 0, 17, "x" * 1024, "x" * 1025, "é" * 512, "é" * 513]
#: Durations are in seconds. The options that the guide excludes from the outbox are missing, and so is a `replicate`
#: that only this cluster is too small for.
VALUES = {
    **dict.fromkeys(["delay", "ttl", "keep", "window", "max_wait"], SPANS),
    **dict.fromkeys(["key", "group"], NAMES),
    **dict.fromkeys(["sync", "replace", "rerun"], (None, False, True)),
    "lease": [each for each in SPANS if each != 0],
    "at": [None, 0, -86_400, 1_700_000_000, 2_000_000_000, 253_402_300_799],
    "replicate": [None, -1, 0, 1, "1", 1.5, 65_536],
    "max_len": [None, -1, 0, 1, "7", 1.5, "many", 10**18, 10**19],
    "priority": [None, -32_769, -32_768, 0, "-3", 0.5, "high", 32_767, 32_768],
    "max_attempts": [None, -1, 0, 3, "3", 2.5, 2**32 - 1, 2**32],
    "backoff": [None, 0, 5, [], [1], [1, 60], [60, 1], [0.5, 0.5], [1, 2, 3], [1, LONGEST], [1, LONGEST + 1], [-1, 1]],
    "attributes": [None, {}, {"": ""}, {"a": 1}, {"a": None}, {"TTL": "BARRIER"}]
    + [{"a": "x" * size} for size in (4095, 4096)]
    + [{"é": "é" * size} for size in (2047, 2048)]
    + [dict.fromkeys(map(str, range(count)), "x") for count in (15, 16, 17)],
}
PYTHON_VALUES = {"after": [None, [], [ID], [ID.replace("A", "!")], ["id"], [ID] * 10_001, [ID] * 100_001]}
NODE_VALUES = {"at": [*VALUES["at"], 253_402_300_800, -62_167_219_200, -62_167_219_201]}


def backoff_text(rng):
    def duration():
        numbers = ["0", "1", "90", "1.1", "1100", ".5", "2.", "", "9999999"]
        units = ["", "ms", "s", " s", "S", "min", "m", "h", "hours", "d", "w", "y"]
        parts = [rng.choice(numbers) + rng.choice(units) for _ in range(rng.choice([1, 1, 1, 2]))]
        return rng.choice([""] * 8 + ["+", "-", " "]) + rng.choice(["", " "]).join(parts)

    return rng.choice(["default", "Default", duration(), *(f"{duration()}..{duration()}" for _ in range(9))])


def generate(values):
    """Each value alone, texts for `backoff`, and random combinations."""
    rng = random.Random(SEED)
    cases = [{name: value} for name in values for value in values[name]]
    cases += [{"backoff": backoff_text(rng)} for _ in range(CASES // 3)]
    while len(cases) < CASES:
        names = rng.sample(sorted(values), rng.randint(2, 4))
        cases.append({"key": "k"} | {name: rng.choice(values[name]) for name in names})
    return cases


def run_python(cases, node, url):
    engine, worker = sqlalchemy.create_engine(url.replace(":", "+psycopg:", 1)), Worker(node.address)
    outbox = Outbox(worker, engine, metadata := sqlalchemy.MetaData())
    metadata.create_all(engine)

    def attempt(queue, options, enqueue):
        if options.get("at") is not None:
            options = options | {"at": datetime.fromtimestamp(options["at"], UTC)}
        try:
            enqueue(worker.task(queue=queue)(abs).using(**options))
        except (TypeError, ValueError, DisqueError, DataError) as error:
            return str(error)

    with engine.begin() as connection:
        direct = [attempt(f"direct{n}", each, lambda task: task.enqueue(1)) for n, each in enumerate(cases)]
        stored = [
            attempt(f"row{n}", each, lambda task: outbox.enqueue(connection, task, 1)) for n, each in enumerate(cases)
        ]
    outbox.flush()
    with engine.connect() as connection:
        unsent = connection.scalars(sqlalchemy.text("SELECT job || error FROM disque_outbox")).all()
    engine.dispose()
    return direct, stored, unsent


def run_node(cases, node, url):
    command = ["node", pathlib.Path(__file__).with_name("options.mjs")]
    environment = ENVIRONMENT | {"DATABASE_URL": url, "NODES": node.address}
    return json.loads(
        subprocess.check_output(command, input=json.dumps(cases).encode(), env=environment, timeout=PATIENCE)
    )


@pytest.mark.parametrize(
    ("run", "values"), [(run_python, PYTHON_VALUES), (run_node, NODE_VALUES)], ids=["python", "node"]
)
def test_the_outbox_and_a_direct_enqueue_refuse_the_same_options(run, values, database_server, cleanup):
    cases, [node] = generate(VALUES | values), start_cluster(cleanup, 1)
    direct, stored, unsent = run(cases, node, database_server.new_database())
    results = zip(cases, direct, stored, strict=True)
    differing = [
        f"{str(case):.200}: {one}; {other}" for case, one, other in results if (one is None) != (other is None)
    ]
    assert not differing, "\n".join(differing)
    assert not unsent
    assert CASES / 4 < direct.count(None) < CASES * 3 / 4
