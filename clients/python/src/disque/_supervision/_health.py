"""The supervisor's HTTP port, with health checks and metrics."""

import socket
import socketserver
import threading
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler
from typing import Any, get_args

from .._connection import _fork
from .._worker._child import Message, StopRequests, log
from . import _stuck
from ._supervised import Child, State

#: The supervisor is not live if its loop has stalled for so many seconds.
STALLED_AFTER = 30.0
EXIT_REASONS = ("retired", "crashed", "frozen", "start_failed")


class Health:
    """The state behind the health checks and metrics.

    The supervisor's loop writes the attributes, and the threads of the HTTP server read them.
    """

    def __init__(self, children: list[Child], requests: StopRequests) -> None:
        self._children = children
        self._requests = requests
        self.looped_at = time.monotonic()
        #: By queue and outcome.
        self.attempts: Counter[tuple[str, ...]] = Counter()
        self.exits = dict.fromkeys(EXIT_REASONS, 0)
        #: By the number of each outbox: when a process last checked it, and the age of its oldest row then.
        self._outboxes: dict[int, tuple[float, float | None]] = {}
        self._outbox_errors = Counter({"database": 0, "send": 0})

    def record_outbox(self, message: Message) -> None:
        self._outbox_errors.update(message.get("errors", {}))
        if "age" in message or message["number"] not in self._outboxes:
            self._outboxes[message["number"]] = time.monotonic(), message.get("age")

    def why_not_live(self) -> str | None:
        return "stalled" if time.monotonic() > self.looped_at + STALLED_AFTER else None

    def why_not_ready(self) -> str | None:
        if self._requests.stop:
            return "stopping"
        children = [child for child in list(self._children) if not child.is_isolator]
        # A retiring process fetches nothing, so it counts only until a serving one has tried.
        answers = {child.is_connected for child in children if child.is_serving} - {None}
        answers = answers or {child.is_connected for child in children}
        if True not in answers:
            return "no node answers" if False in answers else "starting"
        now = time.monotonic()
        connected = [child for child in children if child.is_serving and child.is_connected]
        stuck = [found for child in connected if (found := _stuck.find(child, now))]
        return _stuck.describe(stuck, now) if stuck and len(stuck) == len(connected) else None

    def metrics(self) -> str:
        children = list(self._children)
        states = Counter(child.state for child in children)
        attempts = dict(self.attempts)
        running = Counter({(queue,): 0 for queue, _ in attempts})
        running.update((queue,) for child in children for queue in child.running_tasks())
        processes = {(state,): states[state] for state in get_args(State)}
        exits = {(reason,): count for reason, count in self.exits.items()}
        families = [
            _family("ready", "Whether /health/ready succeeds.", (), {(): int(not self.why_not_ready())}),
            _family("processes", "Worker processes.", ("state",), processes),
            _family("jobs_running", "Jobs whose code is running.", ("queue",), running),
            _family("attempts_total", "Attempts that have ended.", ("queue", "outcome"), attempts),
            _family("process_exits_total", "Worker processes that have ended.", ("reason",), exits),
        ]
        return "".join(families + self._outbox_families())

    def _outbox_families(self) -> list[str]:
        if not (outboxes := list(self._outboxes.values())):
            return []
        ages = [age for _, age in outboxes if age is not None]
        oldest = {(): round(max(ages), 3)} if ages else {}
        unchecked = {(): round(time.monotonic() - min(checked_at for checked_at, _ in outboxes), 3)}
        errors = {(reason,): count for reason, count in self._outbox_errors.items()}
        return [
            _family("outbox_oldest_row_age_seconds", "The age of the oldest row at the last check.", (), oldest),
            _family("outbox_last_check_age_seconds", "The time since the table was last checked.", (), unchecked),
            _family("outbox_errors_total", "Failed polls, and failed sends of rows.", ("reason",), errors),
        ]


@contextmanager
def serving(health: Health, host: str, port: int) -> Iterator[None]:
    """An empty `host` stands for all interfaces."""
    try:
        server = _Server(health, host, port)
    except OSError as error:
        raise ValueError(f"--health-port cannot listen on {host}:{port}: {error.strerror}") from None
    host, port = server.socket.getsockname()[:2]
    log.info("health checks are served on %s:%d", f"[{host}]" if ":" in host else host, port)
    threading.Thread(target=server.serve, name="disque-health", daemon=True).start()
    try:
        yield
    finally:
        server.socket.close()


class _Server(socketserver.ThreadingTCPServer):
    daemon_threads = True
    timeout = 1.0

    def __init__(self, health: Health, host: str, port: int) -> None:
        super().__init__((host, port), _Handler, bind_and_activate=False)
        self.socket.close()
        is_dual = not host and socket.has_dualstack_ipv6()
        family = socket.AF_INET6 if is_dual or ":" in host else socket.AF_INET
        self.socket = socket.create_server((host, port), family=family, dualstack_ipv6=is_dual)
        self.health = health
        _fork.reset_in_child(self)

    def _after_fork(self) -> None:
        self.socket.close()

    def serve(self) -> None:
        while self.socket.fileno() >= 0:
            with suppress(OSError, ValueError):  # The socket has just been closed.
                self.handle_request()

    def handle_error(self, request: Any, client_address: Any) -> None:
        log.debug("a health check from %s has failed", client_address, exc_info=True)


class _Handler(BaseHTTPRequestHandler):
    server: _Server
    timeout = 10.0

    def do_GET(self) -> None:
        status, text = self._answer(self.path.partition("?")[0])
        body = text.encode(errors="replace")
        self.send_response(status)
        self.send_header("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_HEAD = do_GET

    def log_message(self, format: str, *args: Any) -> None:
        """Probes would fill the log."""

    def _answer(self, path: str) -> tuple[int, str]:
        health = self.server.health
        if path == "/metrics":
            return 200, health.metrics()
        if check := {"/health/live": health.why_not_live, "/health/ready": health.why_not_ready}.get(path):
            return (503, f"{problem}\n") if (problem := check()) else (200, "ok\n")
        return 404, "there are /health/live, /health/ready and /metrics\n"


def _family(name: str, meaning: str, labels: tuple[str, ...], samples: Mapping[Any, float]) -> str:
    """One metric in Prometheus's text format. `samples` is keyed by the values of the labels."""
    name = f"disque_worker_{name}"
    lines = [f"# HELP {name} {meaning}", f"# TYPE {name} {'counter' if name.endswith('_total') else 'gauge'}"]
    for values, number in samples.items():
        escaped = (value.replace("\\", r"\\").replace('"', r"\"").replace("\n", r"\n") for value in values)
        pairs = ",".join(f'{label}="{value}"' for label, value in zip(labels, escaped, strict=True))
        lines.append(f"{name}{{{pairs}}} {number}" if pairs else f"{name} {number}")
    return "\n".join(lines) + "\n"
