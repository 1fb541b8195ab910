"""Three NATS nodes with the stream `load`, which the first leads, and a client that is as cheap as disque's."""

import contextlib
import os
import shutil
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path

import servers
from incidents import packages
from incidents.nats_run import NatsRun
from incidents.node import HOST
from incidents.result import Result
from incidents.run import Settings
from incidents.runner import PORTS_PER_DRILL

TIMEOUT_SECONDS = 60


@contextlib.contextmanager
def started() -> Iterator[tuple[NatsRun, list[int]]]:
    """Yields the run, and the nodes' ports for monitoring."""
    program = shutil.which(os.environ.get("NATS_SERVER", "nats-server"))
    if not program:
        raise SystemExit("nats-server is missing")
    installed = packages.install(Path(servers.ROOT, "clients"))
    settings = Settings(Path(servers.RELEASE), installed, os.path.abspath(program), is_short=False)
    with tempfile.TemporaryDirectory(prefix="disque-nats-") as folder:
        ports = [servers.free_port() for _ in range(PORTS_PER_DRILL)]
        run = NatsRun(settings, Path(folder), ports, Result("measurement", "nats"))
        with run.cleanup:
            http_ports = run.start_cluster()
            run.complete(run.python_program("nats_client", "prepare", "--ports", *run.client_ports))
            yield run, http_ports


class Connection:
    """A blocking connection to one node."""

    def __init__(self, port: int) -> None:
        self._socket = socket.create_connection((HOST, port), TIMEOUT_SECONDS)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._file = self._socket.makefile("rb")
        self._inbox = os.urandom(8).hex().encode()
        self._socket.sendall(b'CONNECT {"verbose":false,"headers":true}\r\nSUB %s 1\r\n' % self._inbox)

    def close(self) -> None:
        self._file.close()
        self._socket.close()

    def publish(self, body: bytes = b"x", count: int = 1) -> None:
        """Sends `count` messages, and waits for their confirmations."""
        self._socket.sendall(self._request(b"load", body) * count)
        for _ in range(count):
            _, reply = self._receive()
            if b'"error"' in reply:
                raise SystemExit(f"NATS has refused a message: {reply.decode()}")

    def _request(self, subject: bytes, body: bytes) -> bytes:
        return b"PUB %s %s %d\r\n%s\r\n" % (subject, self._inbox, len(body), body)

    def _receive(self) -> tuple[list[bytes], bytes]:
        """Returns the words of the next message's first line, and its payload."""
        while line := self._file.readline():
            if line.startswith((b"MSG", b"HMSG")):
                words = line.split()
                return words, self._file.read(int(words[-1]) + 2)
            if line.startswith(b"PING"):
                self._socket.sendall(b"PONG\r\n")
        raise SystemExit("NATS has closed the connection")
