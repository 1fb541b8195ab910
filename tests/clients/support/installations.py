"""Where `tests/clients/run` installs today's packages and those of releases."""

import os
import pathlib
import re

ROOT = pathlib.Path(__file__).resolve().parents[3]
INSTALLED = ROOT / "tests/clients/.venv"
PYTHON = os.environ.get("DISQUE_PYTHON", INSTALLED / "disque-client/bin/python")
DJANGO = os.environ.get("DISQUE_DJANGO_PYTHON", INSTALLED / "newest/bin/python")
NODE_PACKAGE = pathlib.Path(os.environ.get("DISQUE_NODE_PACKAGE", INSTALLED / "kept/node")).resolve()
RUST_PROGRAMS = pathlib.Path(os.environ.get("DISQUE_RUST_PROGRAMS", ROOT / "tests/clients/rust-tasks/target/debug"))
GO_PROGRAMS = pathlib.Path(os.environ.get("DISQUE_GO_PROGRAMS", INSTALLED / "go"))
#: The commit of each release by version, oldest first.
COMMITS = dict(re.findall(r"^([^#\s]+) (\w+)$", (ROOT / "tests/releases/list.txt").read_text(), re.M))
VERSIONS = list(COMMITS)
RELEASES = {version: INSTALLED / "releases" / version for version in VERSIONS[VERSIONS.index("0.6.0") :]}
ENVIRONMENT = os.environ | {"DISQUE_NODE_PACKAGE": str(NODE_PACKAGE)}
