"""Tasks with chunks under disque-worker, in Python and Node.js: crashes, time limits, metrics, and a large import."""

import json
import os
import pathlib
import re
import shutil
import subprocess
import time
import urllib.request

import disque
import postgres
import psycopg
import pytest
from installations import NODE_PACKAGE, PYTHON
from processes import PATIENCE, kill_programs, start_cluster, wait_until
from servers import free_port

HERE = pathlib.Path(__file__).parent
ROWS, BAD_ROWS = 100_000, 100
#: Seconds without a new row or dead letter after which the import has failed.
STALL = PATIENCE

each_worker = pytest.mark.parametrize("worker", ["threads", "asyncio", "node"])


class Application:
    def __init__(self, cleanup, directory, worker, nodes):
        self._cleanup, self._directory, self._worker, self._starts = cleanup, directory, worker, 0
        self.nodes = start_cluster(cleanup, nodes)
        addresses = ",".join(node.address for node in self.nodes)
        self.disque = cleanup.enter_context(disque.Disque(addresses))
        self.environment = {**os.environ, "NODES": addresses, "WORKER": worker}
        for name in ("app.py", "app.mjs"):
            shutil.copy(HERE / name, directory)
        (directory / "notes").touch()
        (modules := directory / "node_modules").mkdir()
        (modules / "disque-client").symlink_to(NODE_PACKAGE)
        (modules / "pg").symlink_to(NODE_PACKAGE / "node_modules/pg")

    def start(self, *options):
        """Return the supervisor. Its `kill_all` is like the loss of its machine."""
        self._starts += 1
        mark = self._directory / f"worker-{self._starts}"
        python, node = [PYTHON, "-m", "disque", "app"], ["node", NODE_PACKAGE / "src/processes/cli.js", "app.mjs"]
        with mark.with_suffix(".log").open("w") as log:
            process = subprocess.Popen(
                [*(node if self._worker == "node" else python), *options],
                cwd=self._directory,
                env={**self.environment, "CHUNKS_WORKER": str(mark)},
                stdout=log,
                stderr=log,
            )
        process.kill_all = lambda: (kill_programs("CHUNKS_WORKER", mark), process.wait())
        self._cleanup.callback(process.kill_all)
        return process

    def with_database(self):
        url = self._cleanup.enter_context(postgres.started("fsync=off")).new_database()
        self.environment["DATABASE_URL"] = url
        database = self._cleanup.enter_context(psycopg.connect(url, autocommit=True))
        database.execute("CREATE TABLE docs (id int PRIMARY KEY, text text CHECK (text <> 'bad'))")
        return database

    def add(self, queue, texts, first=0, **options):
        bodies = [json.dumps({"id": id, "text": text}) for id, text in enumerate(texts, first)]
        return self.disque.add_many(queue, bodies, **{"keep": 600, "max_deliveries": 5, **options})

    def ends(self, ids):
        return [end.result or end.reason for end in self.disque.wait(*ids, timeout=2 * PATIENCE)]

    def notes(self, word):
        return [int(each) for each in re.findall(rf"^{word} (\d+)$", (self._directory / "notes").read_text(), re.M)]


@each_worker
def test_a_crash_halves_the_chunk_until_its_cause_is_alone(cleanup, tmp_path, worker):
    app = Application(cleanup, tmp_path, worker, 1)
    ids = app.add("crashes", ["crash" if id == 5 else "" for id in range(32)], max_deliveries=2)
    app.start()
    assert app.ends(ids) == ["dead" if id == 5 else b"0" for id in range(32)]
    wait_until(lambda: app.notes("final") == [5], "the final hook has run")
    first, *later = app.notes("call")
    assert first == 32
    assert 1 < max(later) <= 16


@each_worker
def test_snoozes_do_not_count_as_crashes(cleanup, tmp_path, worker):
    app = Application(cleanup, tmp_path, worker, 1)
    ids = app.add("crashes", ["crash once"] * 32)
    for _ in range(6):
        assert len(app.disque.fetch("crashes", count=32)) == 32
        app.disque.command("NACK", *ids, "NOCOUNT", "DELAY", 0)
    app.start()
    assert app.ends(ids) == [b"0"] * 32
    assert sorted(app.notes("call")) == [1, 15, 16, 32]


@each_worker
@pytest.mark.parametrize("trouble", ["hang", "block"])
def test_a_call_that_ignores_its_time_limit_fails_each_job_once(cleanup, tmp_path, worker, trouble):
    app = Application(cleanup, tmp_path, worker, 1)
    ids = app.add("limited", ["", trouble, ""], retry=2)
    app.start()
    assert app.ends(ids) == [b"1"] * 3
    assert app.notes("call") == [3, 1, 1, 1]


@each_worker
def test_metrics_and_max_tasks_count_jobs(cleanup, tmp_path, worker):
    app, port = Application(cleanup, tmp_path, worker, 1), free_port()
    ids = app.add("crashes", [""] * 64)
    slots = {"threads": "--threads", "asyncio": "--threads", "node": "--concurrency"}[worker]
    app.start("--health-port", f"127.0.0.1:{port}", "--max-tasks", "32", slots, "1")
    assert app.ends(ids) == [b"0"] * 64

    def has_counted():
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
            f"http://127.0.0.1:{port}/metrics"
        ) as page:
            text = page.read().decode()
        return 'attempts_total{queue="crashes",outcome="succeeded"} 64' in text and 'reason="retired"} 2' in text

    wait_until(has_counted, "64 jobs and two retired processes are counted")


@pytest.mark.parametrize("worker", ["node"])
def test_the_outbox_adds_an_item(cleanup, tmp_path, worker):
    app = Application(cleanup, tmp_path, worker, 1)
    database = app.with_database()
    subprocess.run(["node", "app.mjs", "outbox"], cwd=tmp_path, env=app.environment, check=True, timeout=PATIENCE)
    app.start()
    assert wait_until(lambda: database.execute("TABLE docs").fetchall(), "the row is inserted") == [(7, "sent")]


@each_worker
def test_an_import_loses_no_row_through_a_deploy_a_killed_worker_and_a_killed_node(cleanup, tmp_path, worker):
    app = Application(cleanup, tmp_path, worker, 3)
    database = app.with_database()
    bad = set(range(437, ROWS, ROWS // BAD_ROWS))
    for first in range(0, ROWS, 5000):
        texts = ["bad" if id in bad else "" for id in range(first, first + 5000)]
        app.add("insert", texts, first, retry=10, timeout=PATIENCE)

    def await_rows(count):
        rows, changed_at = 0, time.monotonic()
        while (now := database.execute("SELECT count(*) FROM docs").fetchone()[0]) < count:
            if now > rows:
                rows, changed_at = now, time.monotonic()
            assert time.monotonic() < changed_at + STALL, f"the import has stalled at {rows} rows"
            time.sleep(0.25)

    old = app.start()
    await_rows(0.1 * ROWS)
    new = app.start()
    old.terminate()
    assert old.wait(PATIENCE) == 0
    await_rows(0.3 * ROWS)
    new.kill_all()
    app.start()
    await_rows(0.6 * ROWS)
    app.nodes[0].kill()
    await_rows(ROWS - BAD_ROWS)
    wait_until(lambda: not any(node.unfinished("insert") for node in app.nodes[1:]), "every job has ended")
    letters = app.disque.dead_letters("insert", count=1000)
    assert sorted(json.loads(letter.body)["id"] for letter in letters) == sorted(bad)
    assert {id for (id,) in database.execute("SELECT id FROM docs")} == set(range(ROWS)) - bad
