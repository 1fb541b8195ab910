"""Installs the Go package in a module outside the checkout with the guide's commands, and runs the guide's program."""

import os
import re
import shutil
import subprocess

import pytest
from installations import ROOT
from processes import PATIENCE, start_cluster, wait_until

GUIDE = (ROOT / "docs/guides/go.md").read_text()
VERSION = re.search(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.M)[1]


def block(fence):
    return re.search(rf"^```{fence}\n(.*?)^```", GUIDE, re.M | re.S)[1]


def shell(commands, folder, environment=None):
    words = [ROOT / "utils/with-go", "sh", "-ec", commands]
    return subprocess.check_output(words, cwd=folder, env=os.environ | (environment or {}), text=True)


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
    install = block(f"sh {source}").replace("/path/to/disque", str(ROOT))
    shell(f"go mod init shop\n{install}go build\ngo doc disque NewTask", tmp_path, environment)
    log = tmp_path / "shop.log"
    with log.open("w") as file:
        program = cleanup.enter_context(subprocess.Popen([tmp_path / "shop"], stderr=file))
    cleanup.callback(program.kill)
    wait_until(lambda: "welcome bob" in log.read_text(), "the task runs")
    program.terminate()
    assert program.wait(PATIENCE) == 0
    assert not node.unfinished("welcome")
