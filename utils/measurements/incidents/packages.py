"""Installs the Python and Node.js packages as a user would, and keeps the installation until they change."""

import fcntl
import hashlib
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from servers import RELEASE

NATS_PACKAGE = "nats-py==2.17.0"
GENERATED = ("node_modules", "__pycache__", "build", "*.egg-info", ".mypy_cache", ".venv")


@dataclass(frozen=True)
class Packages:
    """A folder with a virtual environment and with node_modules."""

    folder: Path

    def program(self, name: str) -> Path:
        return self.folder / "venv" / "bin" / name


def install(clients: Path) -> Packages:
    """`clients` is that folder of a checkout."""
    cache = Path(RELEASE).parent.resolve() / "incidents"
    cache.mkdir(parents=True, exist_ok=True)
    with (cache / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        # The build tools write into the source, so they get a copy.
        source = cache / "source"
        shutil.rmtree(source, ignore_errors=True)
        shutil.copytree(clients, source, ignore=shutil.ignore_patterns(*GENERATED))
        packages = Packages(cache / _digest(source))
        if not (packages.folder / "installed").exists():
            print("installing the Python and Node.js packages", file=sys.stderr)
            _install(source, packages)
    return packages


def _digest(folder: Path) -> str:
    digest = hashlib.sha256(f"{sys.version} {NATS_PACKAGE}".encode())
    for path in sorted(filter(Path.is_file, folder.rglob("*"))):
        digest.update(bytes(path.relative_to(folder)) + path.read_bytes())
    return digest.hexdigest()[:16]


def _install(source: Path, packages: Packages) -> None:
    shutil.rmtree(packages.folder, ignore_errors=True)
    packages.folder.mkdir()
    (packages.folder / "package.json").write_text("{}")
    steps: list[list[str | Path]] = [
        [sys.executable, "-m", "venv", "venv"],
        [packages.program("pip"), "install", "--quiet", "--disable-pip-version-check", source / "python", NATS_PACKAGE],
        ["npm", "install", "--loglevel=error", "--no-audit", "--no-fund", "--install-links", source / "node"],
    ]
    for words in steps:
        if subprocess.run(words, cwd=packages.folder, stdout=sys.stderr).returncode != 0:
            sys.exit(f"the packages cannot be installed: {Path(words[0]).name} failed")
    (packages.folder / "installed").touch()
