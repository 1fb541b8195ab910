"""The RESP encoder of the scripts in utils and the pytest suites, and a blocking client with pipelining."""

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


class Client:
    """Replies are bytes, integers, None or lists. Error replies raise ServerError."""

    def __init__(
        self, port: int, timeout: float = TIMEOUT_SECONDS, host: str = "127.0.0.1", tls: ssl.SSLContext | None = None
    ) -> None:
        self._socket = socket.create_connection((host, port), timeout)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self._socket = tls.wrap_socket(self._socket, server_hostname=host)
        self._file = self._socket.makefile("rb")

    def close(self) -> None:
        self._file.close()
        self._socket.close()

    def send(self, *words: Word) -> None:
        self._socket.sendall(encode(words))

    def receive(self) -> Any:
        line = self._file.readline()
        kind, rest = line[:1], line[1:-2]
        if kind == b"+":
            return rest
        if kind == b":":
            return int(rest)
        if kind == b"$":
            return None if rest == b"-1" else self._file.read(int(rest) + 2)[:-2]
        if kind == b"*":
            return None if rest == b"-1" else [self.receive() for _ in range(int(rest))]
        raise ServerError(rest.decode(errors="replace") or "the server closed the connection")

    def call(self, *words: Word) -> Any:
        self.send(*words)
        return self.receive()

    def pipeline(self, commands: Iterable[Sequence[Word]], depth: int = 200) -> list[Any]:
        """Sends `depth` commands at a time, and returns all replies."""
        replies: list[Any] = []
        remaining = iter(commands)
        while batch := list(itertools.islice(remaining, depth)):
            self._socket.sendall(b"".join(map(encode, batch)))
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
            self._socket.sendall(request)
            header = self._file.readline()
            if not header.startswith(b"*"):
                raise ServerError(header.decode(errors="replace").strip())
            # Each ID takes 47 bytes: its length, 40 characters and two line ends.
            ids += self._file.read(47 * size).split()[1::2]
        return ids

    def acknowledge(self, ids: Sequence[bytes]) -> None:
        for start in range(0, len(ids), BATCH):
            self.call("ACKJOB", *ids[start : start + BATCH])


def encode(words: Sequence[Word]) -> bytes:
    texts = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(texts) + b"".join([b"$%d\r\n%s\r\n" % (len(text), text) for text in texts])
