"""Installs the Go package in a module outside the checkout with the guide's commands, and runs the guide's code."""

import os
import re
import shutil
import subprocess
import sys
from base64 import b64encode
from datetime import UTC, datetime, timedelta

import disque
import pytest
from installations import ENVIRONMENT, ROOT
from processes import PATIENCE, start_cluster, wait_until

GUIDE = (ROOT / "docs/guides/go.md").read_text()
TASK_FORMAT = (ROOT / "docs/reference/task-format.md").read_text()
VERSION = re.search(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.M)[1]
PYTHON_NAMES = {"UTC": UTC, "datetime": datetime, "timedelta": timedelta, "b64encode": b64encode}
NODE_WORKER = """
const { Worker } = await import(`${process.env.DISQUE_NODE_PACKAGE}/src/index.mjs`);
const worker = new Worker(process.argv[1]);
worker.task('node', ({ value }) => (typeof value === 'bigint' ? `${value}n` : JSON.stringify(value)));
await worker.run();
"""
PYTHON_WORKER = """
import sys, pydantic, disque
from datetime import datetime, timedelta
worker = disque.Worker(sys.argv[1], deploy_window=0)
for index, kind in enumerate(sys.argv[2:]):
    def show(value): return str(value)
    show.__annotations__ = {"value": eval(kind), "return": str}
    worker.task(queue=f"python-{index}")(show)
worker.run()
"""
# The program prints what the other languages get, and then serves the tasks that Python sends to.
GO_TYPES = """
package main

import ("context"; "errors"; "fmt"; "os"; "time"; "disque")

type data[T any] struct { Value T `json:"value"` }

var ctx, client, worker = context.Background(), open(), (*disque.Worker)(nil)

func open() *disque.Client { client, _ := disque.Open(os.Args[1]); return client }

func send[T any](queue string, value T) {
    job, _ := disque.NewTask[data[T], string](queue).Enqueue(ctx, client, data[T]{value})
    got, err := job.Result(ctx)
    if _, hasFailed := errors.AsType[*disque.FailedError](err); hasFailed { got = "a dead letter" }
    fmt.Println(got)
}

func serve[T any](queue string) {
    disque.NewTask[data[T], string](queue).Handle(worker, func(_ context.Context, got data[T]) (string, error) {
        return fmt.Sprint(got.Value), nil
    })
}

func main() { worker = disque.NewWorker(client, disque.DeployWindow(0)); CALLS; worker.Run(ctx) }
"""


def block(fence):
    return re.search(rf"^```{fence}\n(.*?)^```", GUIDE, re.M | re.S)[1]


def shell(commands, folder, environment=None):
    words = [ROOT / "utils/with-go", "sh", "-ec", commands]
    return subprocess.check_output(words, cwd=folder, env=os.environ | (environment or {}), text=True)


def install(source):
    return "go mod init shop\n" + block(f"sh {source}").replace("/path/to/disque", str(ROOT))


def table(heading):
    """Return the rows of the table whose first column has this heading, without the backticks."""
    lines = re.search(rf"^\| {heading} .*\n.*\n((?:\|.*\n)+)", TASK_FORMAT, re.M)[1].splitlines()
    return [[cell.strip(" `") for cell in line.strip("|").split("|")] for line in lines]


def start_shop(cleanup, folder):
    """Return the process of the built program, and its log."""
    with (log := folder / "shop.log").open("w") as file:
        program = cleanup.enter_context(subprocess.Popen([folder / "shop"], stderr=file))
    cleanup.callback(program.kill)
    return program, log


@pytest.fixture(scope="module")
def environment(tmp_path_factory):
    """Go gets its modules from those that `build` has downloaded, and git.example.com is a folder."""
    host = tmp_path_factory.mktemp("host")
    shutil.copytree(ROOT / "clients/go", host / "shop/disque/clients/go")
    commit = "git -c user.name=test -c user.email=test@example.com commit --quiet --message release"
    shell(f"git init --quiet; git add .; {commit}; git tag clients/go/v{VERSION}", host / "shop/disque")
    (host / "config").write_text(f'[url "file://{host}/"]\ninsteadOf = https://git.example.com/\n')
    return {
        "GIT_CONFIG_GLOBAL": str(host / "config"),
        "GIT_ALLOW_PROTOCOL": "file:https",
        "GOPRIVATE": "git.example.com",
        "GOPROXY": f"file://{shell('go env GOMODCACHE', host).strip()}/cache/download",
        "GOSUMDB": "off",
        "GOMODCACHE": str(host / "modules"),
        "GOFLAGS": "-modcacherw -trimpath",
    }


@pytest.mark.parametrize("source", ["folder", "repository"])
def test_the_program_of_the_guide_runs(source, environment, cleanup, tmp_path):
    [node] = start_cluster(cleanup, 1)
    assert len(block("go").splitlines()) < 40
    (tmp_path / "main.go").write_text(block("go").replace("localhost:7711", f"127.0.0.1:{node.port}"))
    shell(f"{install(source)}go build\ngo doc disque NewTask", tmp_path, environment)
    program, log = start_shop(cleanup, tmp_path)
    wait_until(lambda: "welcome bob" in log.read_text(), "the task runs")
    program.terminate()
    assert program.wait(PATIENCE) == 0
    assert not node.unfinished("welcome")


def test_the_batch_of_the_guide_runs(environment, cleanup, tmp_path):
    [node] = start_cluster(cleanup, 1)
    program = block("go").replace("localhost:7711", f"127.0.0.1:{node.port}")
    program = program.replace("worker.Run(ctx);", "importAndWork(ctx, client, worker);")
    (tmp_path / "main.go").write_text(program + block("go batch"))
    shell(f"{install('folder')}go build", tmp_path, environment)
    _, log = start_shop(cleanup, tmp_path)
    wait_until(lambda: "welcome alice" in log.read_text(), "the successor runs")
    assert re.findall(r"loaded (\d+)", log.read_text()) == ["7", "8"]


def test_the_test_of_the_guide_passes(environment, tmp_path):
    (tmp_path / "main.go").write_text(block("go"))
    (tmp_path / "main_test.go").write_text(f'package main\nimport ("context"; "testing"; "disque")\n{block("go test")}')
    assert "--- PASS" in shell(f"{install('folder')}go test -vet=off -v", tmp_path, environment)


def test_the_tables_of_types_are_true(environment, cleanup, tmp_path):
    from_go, from_python = table("Go sends"), table("Python sends")
    calls = [f'send("node", {row[0]}); send("python-{index}", {row[0]})' for index, row in enumerate(from_go)]
    calls += [f'serve[{row[2]}]("go-{index}")' for index, row in enumerate(from_python)]
    (tmp_path / "main.go").write_text(GO_TYPES.replace("CALLS", "; ".join(calls)))
    shell(f"{install('folder')}go build", tmp_path, environment)
    [node] = start_cluster(cleanup, 1)

    def start(*words):
        process = cleanup.enter_context(subprocess.Popen(words, env=ENVIRONMENT, stdout=subprocess.PIPE, text=True))
        cleanup.callback(process.kill)
        return process

    start("node", "--input-type=module", "--eval", NODE_WORKER, node.url)
    start(sys.executable, "-c", PYTHON_WORKER, node.url, *(row[2] for row in from_go))
    go = start(tmp_path / "shop", node.url)

    def go_gets(index, value, kind):
        def task(value): ...

        task.__annotations__ = {"value": eval(kind, PYTHON_NAMES), "return": str}
        try:
            return (
                disque.Worker(node.url)
                .task(queue=f"go-{index}")(task)
                .enqueue(eval(value, PYTHON_NAMES))
                .result(PATIENCE)
            )
        except disque.JobFailed as failure:
            assert "value" in failure.error.partition(": ")[2], "the dead letter lacks the name of the field"
            return "a dead letter"

    # The Go program serves its tasks only after it has printed all its lines.
    assert [[*row[:3], go_gets(index, *row[:2])] for index, row in enumerate(from_python)] == from_python
    assert [[row[0], go.stdout.readline().strip(), row[2], go.stdout.readline().strip()] for row in from_go] == from_go
