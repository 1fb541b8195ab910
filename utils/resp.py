"""The RESP client of the scripts in utils and the pytest suites. It blocks, and can pipeline."""

import itertools
import socket
import ssl
from collections.abc import Iterable, Sequence
from typing import Any

Word = str | bytes | int
TIMEOUT_SECONDS = 300
BATCH = 1000


class ServerError(Exception):
    """An error reply, a closed connection, or a state that the servers did not reach."""


class ConnectionClosed(ServerError):
    def __init__(self) -> None:
        super().__init__("the server closed the connection")


class Client:
    """Replies are bytes, integers, None or lists. Error replies raise ServerError.

    A load that must outrun the server can write to `socket` and read from `file` itself.
    """

    def __init__(
        self,
        port: int,
        timeout: float | None = TIMEOUT_SECONDS,
        host: str = "127.0.0.1",
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self.socket = socket.create_connection((host, port), timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        self.file = self.socket.makefile("rb")

    def close(self) -> None:
        self.file.close()
        self.socket.close()

    def send(self, *words: Word) -> None:
        self.socket.sendall(encode(words))

    def receive(self) -> Any:
        line = self.file.readline()
        if not line.endswith(b"\n"):
            raise ConnectionClosed
        kind, rest = line[:1], line[1:-2]
        if kind == b"+":
            return rest
        if kind == b":":
            return int(rest)
        if kind == b"$":
            return None if rest == b"-1" else self._read_bulk(int(rest))
        if kind == b"*":
            return None if rest == b"-1" else [self.receive() for _ in range(int(rest))]
        raise ServerError(rest.decode(errors="replace"))

    def _read_bulk(self, length: int) -> bytes:
        data = self.file.read(length + 2)
        if len(data) < length + 2:
            raise ConnectionClosed
        return data[:-2]

    def call(self, *words: Word) -> Any:
        self.send(*words)
        return self.receive()

    def pipeline(self, commands: Iterable[Sequence[Word]], depth: int = 200) -> list[Any]:
        """Sends `depth` commands at a time, and returns all replies."""
        replies: list[Any] = []
        remaining = iter(commands)
        while batch := list(itertools.islice(remaining, depth)):
            self.socket.sendall(b"".join(map(encode, batch)))
            replies.extend(self.receive() for _ in batch)
        return replies

    def info(self) -> dict[str, str]:
        lines = self.call("INFO").decode().splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)

    def add_jobs(self, queue: str, count: int, *options: Word, body: Word = "x") -> list[bytes]:
        """Adds equal jobs in batches, and returns their IDs."""
        ids: list[bytes] = []
        for start in range(0, count, BATCH):
            size = min(BATCH, count - start)
            if start == 0 or size < BATCH:
                request = encode(["ADDJOBS", queue, 0, *options, "BODIES", *[body] * size])
            self.socket.sendall(request)
            header = self.file.readline()
            if not header.startswith(b"*"):
                raise ServerError(header.decode(errors="replace").strip())
            # Each ID takes 47 bytes: its length, 40 characters and two line ends.
            ids += self.file.read(47 * size).split()[1::2]
        return ids

    def take(self, queue: str, count: int, timeout_ms: int) -> list[bytes]:
        """Fetches and acknowledges jobs, and returns their bodies."""
        jobs = self.call("GETJOB", "TIMEOUT", timeout_ms, "COUNT", count, "FROM", queue) or []
        self.acknowledge([job_id for _, job_id, _ in jobs])
        return [body for _, _, body in jobs]

    def acknowledge(self, ids: Sequence[bytes]) -> None:
        for start in range(0, len(ids), BATCH):
            self.call("ACKJOB", *ids[start : start + BATCH])


def encode(words: Sequence[Word]) -> bytes:
    texts = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(texts) + b"".join([b"$%d\r\n%s\r\n" % (len(text), text) for text in texts])
