"""Finds and runs the servers that disque is compared with."""

import contextlib
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import servers

VALKEY = Path(servers.RELEASE).parent.resolve() / "valkey"


def find_valkey() -> str:
    """Return the path of valkey-server. If there is none, micromamba installs it from conda-forge."""
    installed = VALKEY / "bin/valkey-server"
    if not shutil.which("valkey-server") and not installed.exists():
        command = ["micromamba", "create", "--quiet", "--yes", "--prefix", str(VALKEY)]
        subprocess.run([*command, "-c", "conda-forge", "valkey-server"], check=True)
    return shutil.which("valkey-server") or str(installed)


@contextlib.contextmanager
def running(command: list[str], awaited: bytes) -> Iterator[subprocess.Popen[bytes]]:
    """Start a program, wait until it prints this text, and kill it afterwards."""
    with (
        tempfile.TemporaryDirectory() as folder,
        subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process,
    ):
        try:
            if not any(awaited in line for line in process.stdout or ()):
                raise SystemExit(f"{' '.join(command)} has ended")
            yield process
        finally:
            process.kill()
