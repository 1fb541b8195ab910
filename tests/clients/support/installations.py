"""Where `tests/clients/run` installs today's packages and those of the last release."""

import os
import pathlib
import re

ROOT = pathlib.Path(__file__).resolve().parents[3]
INSTALLED = ROOT / "tests/clients/.venv"
PYTHON = os.environ.get("DISQUE_PYTHON", INSTALLED / "disque-client/bin/python")
NODE_PACKAGE = pathlib.Path(os.environ.get("DISQUE_NODE_PACKAGE", INSTALLED / "kept/node")).resolve()
RUST_PROGRAMS = pathlib.Path(os.environ.get("DISQUE_RUST_PROGRAMS", ROOT / "tests/clients/rust-tasks/target/debug"))
GO_PROGRAMS = pathlib.Path(os.environ.get("DISQUE_GO_PROGRAMS", INSTALLED / "go"))
JAVA_PROGRAMS = pathlib.Path(os.environ.get("DISQUE_JAVA_PROGRAMS", INSTALLED / "java-programs"))
#: These options only make Java start faster, and keep it quiet.
JVM = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "--enable-native-access=ALL-UNNAMED"]
#: The name of a class in java/programs completes this command.
JAVA = [*JVM, "-Dstdout.encoding=UTF-8", "-cp", f"{JAVA_PROGRAMS}/classes:{JAVA_PROGRAMS}/dependency/*"]
LAST_RELEASE = INSTALLED / "last-release"
#: The folder with the README and the docs whose examples the tests run.
PAGES = pathlib.Path(os.environ.get("DISQUE_PAGES", ROOT))
#: The releases, oldest first.
VERSIONS = re.findall(r"^([^#\s]+) \w+$", (ROOT / "tests/releases/list.txt").read_text(), re.M)
ENVIRONMENT = os.environ | {"DISQUE_NODE_PACKAGE": str(NODE_PACKAGE)}
