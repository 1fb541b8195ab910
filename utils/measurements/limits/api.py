"""A mock of an LLM's API, which limits requests and tokens with a token bucket each."""

import json
import math
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple

REQUESTS_PER_MINUTE = 600
TOKENS_PER_MINUTE = 600_000
#: A bucket holds what so many seconds allow, and starts full.
CAPACITY_SECONDS = 3
ANSWER_SECONDS = 0.2


class Call(NamedTuple):
    time: float
    task: str
    job_ids: list[str]
    is_refused: bool


class Bucket:
    def __init__(self, per_minute: int) -> None:
        self._rate = per_minute / 60
        self.level = self._capacity = self._rate * CAPACITY_SECONDS
        self._filled_at = time.monotonic()

    def wait_for(self, amount: int, now: float) -> float:
        """The seconds until it has so much."""
        self.level = min(self._capacity, self.level + self._rate * (now - self._filled_at))
        self._filled_at = now
        return max(0, amount - self.level) / self._rate


class Api:
    port: int

    def __init__(self) -> None:
        self.calls: list[Call] = []
        self._requests, self._tokens = Bucket(REQUESTS_PER_MINUTE), Bucket(TOKENS_PER_MINUTE)
        self._lock = threading.Lock()

    def admit(self, task: str, job_ids: list[str], tokens: int) -> float:
        """Return 0, or the seconds after which to try again."""
        with self._lock:
            now = time.monotonic()
            if not (wait := max(self._requests.wait_for(1, now), self._tokens.wait_for(tokens, now))):
                self._requests.level -= 1
                self._tokens.level -= tokens
            self.calls.append(Call(now, task, job_ids, is_refused=wait > 0))
            return wait

    def answered(self) -> list[str]:
        """The ID of each job in each call that was not refused."""
        return [id for call in self.calls.copy() if not call.is_refused for id in call.job_ids]


def shortest_seconds(tokens: int) -> float:
    """From the first call to the last answer, if only the tokens limit the calls."""
    return tokens / (TOKENS_PER_MINUTE / 60) - CAPACITY_SECONDS + ANSWER_SECONDS


@contextmanager
def serving() -> Iterator[Api]:
    api = Api()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            if wait := api.admit(**request):
                self.send_response_only(HTTPStatus.TOO_MANY_REQUESTS)
                self.send_header("Retry-After", str(math.ceil(wait)))
            else:
                time.sleep(ANSWER_SECONDS)
                self.send_response_only(HTTPStatus.NO_CONTENT)
            self.end_headers()

    class Server(ThreadingHTTPServer):
        request_queue_size = 128

    with Server(("127.0.0.1", 0), Handler) as server:
        api.port = server.server_port
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield api
        finally:
            server.shutdown()
