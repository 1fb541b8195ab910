"""Builds the programs of docs/guides/java.md as new projects outside the checkout, and runs them."""

import contextlib
import re
import subprocess
from pathlib import Path

import pytest
from installations import JAVA_PROGRAMS, JVM, ROOT
from processes import PATIENCE, start_cluster, wait_until

GUIDE = (ROOT / "docs/guides/java.md").read_text()


def block(fence: str) -> str:
    return str(re.findall(rf"^```{fence}\n(.*?)^```", GUIDE, re.M | re.S)[0])


def build_with_spring(folder: Path, address: str) -> list[str]:
    """The project has the example application's pom.xml, with the guide's dependency as its only one."""
    pom = (ROOT / "examples/spring-app/pom.xml").read_text()
    files = {
        "pom.xml": re.sub(r"(?s)(?<=<dependencies>).*(?=</dependencies>)", block("xml"), pom),
        "src/main/java/shop/Shop.java": block("java spring"),
        "src/main/resources/application.properties": block("properties").replace("localhost:7711", address),
    }
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    subprocess.run(["mvn", "--offline", "--quiet", "--batch-mode", "package", "-DskipTests"], cwd=folder, check=True)
    return ["-jar", "target/shop.jar"]


def build_without_spring(folder: Path, address: str) -> list[str]:
    (folder / "Main.java").write_text(block("java plain").replace("localhost:7711", address))
    return ["-cp", f"{JAVA_PROGRAMS}/dependency/*", "Main.java"]


@pytest.mark.parametrize("has_spring", [True, False])
def test_the_program_runs_its_task(has_spring: bool, cleanup: contextlib.ExitStack, tmp_path: Path) -> None:
    build = build_with_spring if has_spring else build_without_spring
    command, log = [*JVM, *build(tmp_path, start_cluster(cleanup, 1)[0].address)], tmp_path / "program.log"
    with log.open("w") as file:
        process = cleanup.enter_context(subprocess.Popen(command, cwd=tmp_path, stdout=file, stderr=file))
    cleanup.callback(process.kill)
    wait_until(lambda: re.search("^welcome ", log.read_text(), re.M), "the task runs")
    process.terminate()
    process.wait(PATIENCE)
    assert "Exception" not in log.read_text()


def test_the_guide_and_the_example_have_the_table_of_the_package() -> None:
    table = (ROOT / "clients/java/core/src/main/resources/disque/outbox.sql").read_text()
    migration = ROOT / "examples/spring-app/src/main/resources/db/migration/V2__disque_outbox.sql"
    assert block("sql") == migration.read_text() == table
