"""Runs the tests of clients/java with Maven, and gives them a server. `build` downloads what they need."""

import contextlib
import os
import subprocess

import postgres
import pytest
from installations import ROOT
from processes import start_cluster


def run_maven(*words: str, **environment: str) -> None:
    command = ["mvn", "--offline", "--quiet", "--batch-mode", "--file", ROOT / "clients/java", "test", *words]
    options = {"MAVEN_OPTS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"}
    subprocess.run(command, env=os.environ | options | environment, check=True)


@pytest.mark.short
def test_the_package(cleanup: contextlib.ExitStack) -> None:
    run_maven(DISQUE_TEST_URL=start_cluster(cleanup, 1)[0].url)


def test_transactions_with_jdbc_and_jpa(cleanup: contextlib.ExitStack) -> None:
    database = postgres.jdbc_url(cleanup.enter_context(postgres.started("fsync=off")).new_database())
    only = ["-Dtest=TransactionsTest", "-Dsurefire.failIfNoSpecifiedTests=false"]
    run_maven(*only, DISQUE_TEST_URL=start_cluster(cleanup, 1)[0].url, DISQUE_TEST_DATABASE=database)
