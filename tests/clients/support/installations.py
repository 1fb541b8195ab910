"""Where `tests/clients/run` installs today's packages and those of releases."""

import os
import pathlib

ROOT = pathlib.Path(__file__).resolve().parents[3]
INSTALLED = ROOT / "tests/clients/.venv"
PYTHON = os.environ.get("DISQUE_PYTHON", INSTALLED / "disque-client/bin/python")
DJANGO = os.environ.get("DISQUE_DJANGO_PYTHON", INSTALLED / "newest/bin/python")
NODE_PACKAGE = pathlib.Path(os.environ.get("DISQUE_NODE_PACKAGE", INSTALLED / "kept/node")).resolve()
RUST_PROGRAMS = pathlib.Path(os.environ.get("DISQUE_RUST_PROGRAMS", ROOT / "tests/clients/rust-tasks/target/debug"))
RELEASES = {
    "0.6.0": INSTALLED / "releases/2d50b9f3",
    "0.7.0": INSTALLED / "releases/6414dd58",
    "0.8.0": INSTALLED / "releases/50f23462",
}
ENVIRONMENT = os.environ | {"DISQUE_NODE_PACKAGE": str(NODE_PACKAGE)}
