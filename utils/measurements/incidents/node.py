"""The servers of a drill."""

import contextlib
import itertools
import math
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from resp import Client, ServerError, Word

from .processes import DrillError, Process
from .rendezvous import coordinator

HOST = "127.0.0.1"
# A node's port for other nodes is so much higher than its port for clients.
BUS_PORT_OFFSET = 10_000
REPLY_SECONDS = 60
# What a request raises if the node refuses it, is down or does not answer.
REQUEST_ERRORS = (OSError, ServerError)


@dataclass
class Period:
    start: float
    end: float = math.inf


class Node:
    """A server of any product, with its data in `folder`."""

    def __init__(self, process: Process, port: int, folder: Path) -> None:
        self.process = process
        self.port = port
        self.folder = folder
        self.host = HOST
        # The periods in which the node was down or sick.
        self.outages: list[Period] = []
        self.was_erased = False
        folder.mkdir(exist_ok=True)

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"

    def is_ready(self) -> bool:
        raise NotImplementedError

    def erase(self) -> None:
        shutil.rmtree(self.folder)
        self.folder.mkdir()
        self.was_erased = True


class DisqueNode(Node):
    def __init__(
        self,
        programs: Path,
        port: int,
        http_port: int,
        folder: Path,
        options: Sequence[object],
        launcher: Sequence[object] = (),
    ) -> None:
        """`launcher` is a command that runs the server, such as `nsenter`."""
        words = [*launcher, programs / "disque-server", "--port", port, "--http-port", http_port]
        words += ["--dir", folder, "--appendonly", "yes", *options]
        super().__init__(Process(words, folder.with_suffix(".log")), port, folder)
        self.http_port = http_port
        self.has_seeds = "--cluster-seeds" in options
        self._programs = programs

    def connect(self, timeout: float = REPLY_SECONDS) -> contextlib.closing[Client]:
        return contextlib.closing(Client(self.port, timeout, self.host))

    def call(self, *words: Word, timeout: float = REPLY_SECONDS) -> Any:
        """Sends one command on a new connection."""
        with self.connect(timeout) as client:
            return client.call(*words)

    def error_of(self, *words: Word, timeout: float = REPLY_SECONDS) -> str | None:
        """Sends one command, and returns its error reply, if any."""
        try:
            self.call(*words, timeout=timeout)
        except ServerError as error:
            return str(error)
        return None

    def number(self, field: str) -> int:
        """Returns a field of INFO."""
        with self.connect() as client:
            return int(client.info()[field])

    def job_ids(self, *selection: Word) -> set[bytes]:
        return set(self.call("JSCAN", "BUSYLOOP", *selection)[1])

    def coordinated_queue(self, prefix: str) -> str:
        """Returns the name of a queue that this node coordinates."""
        _, own_id, *members = self.call("HELLO")
        names = (f"{prefix}.{number}" for number in itertools.count())
        return next(name for name in names if coordinator(name, (member[0] for member in members)) == own_id)

    def is_ready(self) -> bool:
        try:
            self.call("QLEN", "any", timeout=1)
        except REQUEST_ERRORS:
            return False
        return True

    def run_tool(self, *arguments: str, timeout: float = 120) -> subprocess.CompletedProcess[str]:
        """Runs the `disque` program of this node's build. The arguments must name a node, or it asks port 7711."""
        assert self.address in arguments
        words = [str(self._programs / "disque"), *arguments]
        try:
            return subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=timeout)
        except subprocess.TimeoutExpired:
            raise DrillError(f"disque {' '.join(arguments)} did not end within {timeout:.0f} s") from None


def fields(reply: list[Any]) -> dict[str, Any]:
    """Converts a reply of alternating names and values, as of SHOW."""
    return {name.decode(): value for name, value in zip(reply[::2], reply[1::2], strict=True)}
