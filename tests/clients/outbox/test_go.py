"""What only Go's outbox has: the example of its guide, and its option for a schema."""

import re
import shutil
import subprocess

from installations import ROOT
from processes import PATIENCE, start_cluster, wait_until
from shop import Shop, call


def test_the_example_of_the_guide_runs(database_server, cleanup, tmp_path):
    [node], guide = start_cluster(cleanup, 1), (ROOT / "docs/guides/go.md").read_text()
    program, example = (re.search(rf"^```{fence}\n(.*?)^```", guide, re.M | re.S)[1] for fence in ("go", "go outbox"))
    program = program.replace("localhost:7711", f"127.0.0.1:{node.port}")
    program = program.replace('\t"disque"\n', '\t"database/sql"\n\t"disque"\n\t_ "github.com/jackc/pgx/v5/stdlib"\n')
    opening = f'db, _ := sql.Open("pgx", "{database_server.new_database()}")\n'
    program = program.replace("if err := worker.Run(ctx);", f"{opening}if err := signUpAndWork(ctx, worker, db);")
    (tmp_path / "main.go").write_text(program + example)
    shutil.copy(ROOT / "tests/clients/go/go.sum", tmp_path)
    (tmp_path / "go.mod").write_text((ROOT / "tests/clients/go/go.mod").read_text().replace("../../..", str(ROOT)))
    subprocess.run([ROOT / "utils/with-go", "go", "build", "-o", "shop"], cwd=tmp_path, check=True)
    log = tmp_path / "shop.log"
    with log.open("w") as file:
        process = cleanup.enter_context(subprocess.Popen([tmp_path / "shop"], stderr=file))
    cleanup.callback(process.kill)
    wait_until(lambda: "welcome carol" in log.read_text(), "the task runs")
    process.terminate()
    assert process.wait(PATIENCE) == 0


def test_a_named_schema_has_the_table(database_server, cleanup, tmp_path):
    url, nodes = database_server.new_database(), start_cluster(cleanup, 1)
    plain = Shop("go", url, nodes, tmp_path, cleanup)
    plain.sql('CREATE SCHEMA "Our ""jobs"""')
    shop = Shop("go", url, nodes, tmp_path, cleanup, SCHEMA='Our "jobs"')
    shop.order(call("refused", replicate=9), call("a"))
    assert not plain.rows()
    shop.flush()
    assert shop.take("ship", 1) == ["a"]
    [(error,)] = shop.sql('SELECT error FROM "Our ""jobs""".disque_outbox')
    assert error.startswith("NOREPL")
