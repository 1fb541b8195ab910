"""For an application's tests: `capture` runs tasks without a server, and `TemporaryServer` starts a real one."""

import os
import random
import shutil
import socket
import subprocess
import sysconfig
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path

from . import asyncio as aio
from ._tasks._capture import Capture, EnqueuedTask, capture
from .client import Disque
from .worker import Worker

__all__ = ["Capture", "EnqueuedTask", "TemporaryServer", "capture"]

_START_TIMEOUT = 60.0
_BUS_PORT_OFFSET = 10_000


class TemporaryServer:
    """Runs `disque-server` on a free loopback port, in a temporary directory. Use `with`, or call `stop`.

    `options` are its command-line arguments. The program is `program`, or else the one that `DISQUE_SERVER` names,
    the one in this Python environment, or the one on the path.
    """

    def __init__(self, *options: str, program: str | os.PathLike[str] | None = None) -> None:
        command = [program or _find_program(), *options]
        self._process: subprocess.Popen[bytes] | None = None
        self._attached = ExitStack()
        self.directory = Path(tempfile.mkdtemp(prefix="disque-"))
        try:
            # Another process can take the port between the check and the start.
            for _ in range(10):
                self.port = _free_port()
                if (problem := self._start(command)) is None:
                    return
                if "in use" not in problem:
                    break
            raise RuntimeError(f"disque-server did not start:\n{problem}")
        except BaseException:
            self.stop()
            raise

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    @property
    def url(self) -> str:
        return f"disque://{self.address}"

    def attach(self, worker: Worker | aio.Worker) -> None:
        """Until `stop`, the worker and its tasks use this server instead of their own address or `client`.

        Call it before the worker runs.
        """
        kind = aio.Disque if isinstance(worker, aio.Worker) else Disque
        self._attached.enter_context(worker._redirected(lambda: kind(self.address)))

    def stop(self) -> None:
        """Kill the server and remove its directory."""
        self._attached.close()
        if self._process:
            self._process.kill()
            self._process.wait()
        shutil.rmtree(self.directory, ignore_errors=True)

    def __enter__(self) -> TemporaryServer:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _start(self, command: list[str | os.PathLike[str]]) -> str | None:
        """Return the log if the server does not start."""
        log = self.directory / "server.log"
        command = [*command, "--port", str(self.port), "--bind", "127.0.0.1", "--dir", self.directory]
        command += ["--logfile", "", "--loglevel", "notice"]
        with log.open("w") as output:
            self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        deadline = time.monotonic() + _START_TIMEOUT
        while self._process.poll() is None and time.monotonic() < deadline:
            if b"ready to accept connections" in log.read_bytes():
                return None
            time.sleep(0.005)
        return log.read_text(errors="replace")


def _find_program() -> str:
    path = os.pathsep.join([sysconfig.get_path("scripts"), os.environ.get("PATH", os.defpath)])
    if program := os.environ.get("DISQUE_SERVER") or shutil.which("disque-server", path=path):
        return program
    raise FileNotFoundError("disque-server was not found: install its wheel, or set DISQUE_SERVER to its path")


def _free_port() -> int:
    """A port that is free, as is its bus port. Both are below the ephemeral range."""
    for _ in range(1000):
        port = random.SystemRandom().randrange(10_000, 22_000)
        with suppress(OSError):
            for number in (port, port + _BUS_PORT_OFFSET):
                socket.create_server(("127.0.0.1", number)).close()
            return port
    raise OSError("no free port was found on 127.0.0.1")
