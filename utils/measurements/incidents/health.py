"""How the server names trouble, and a watcher that records when it does. No other module knows these names."""

import enum
import http.client
import json
import re
import subprocess
import threading
import time
from collections.abc import Callable, Collection, Sequence
from functools import partial

from .node import REQUEST_ERRORS, DisqueNode
from .processes import DrillError


class Condition(enum.StrEnum):
    MEMORY_FULL = "memory-full"
    REFUSING_REPLICAS = "refusing-replicas"
    DISK_FULL = "disk-full"
    DISK_FAILING = "disk-failing"
    DISK_STALLED = "disk-stalled"
    REWRITE_FAILING = "rewrite-failing"
    SPILL_FAILING = "spill-failing"
    PEER_LAGGING = "peer-lagging"
    PEER_UNSTABLE = "peer-unstable"
    PEER_FAILED = "peer-failed"
    PEER_REPLACED = "peer-replaced"
    UNDER_REPLICATED = "under-replicated"
    REMOVED = "removed"
    CLOCK_SKEW = "clock-skew"


SOURCES = ("check", "metric", "INFO", "log")
CHECK_FIELDS = ("node", "code", "cause", "since", "remedy")
# The check lists these conditions, but they alone do not make it exit with 1.
CHECK_NOTES = {Condition.REFUSING_REPLICAS.value}
METRIC = re.compile(r'^disque_condition\{[^}]*\bcode="([a-z-]+)"[^}]*\} 1$', re.MULTILINE)
INFO_LINE = re.compile(r"^condition_([a-z_-]+):", re.MULTILINE)
LOG_LINE = re.compile(r'condition (started|ended).*\bcode="?([a-z-]+)')

POLL_SECONDS = 0.5
REPLY_SECONDS = 2
CHECK_SECONDS = 30


def wait_until_safe(node: DisqueNode) -> subprocess.CompletedProcess[str]:
    """Blocks until the next node may be taken away. The exit code is then 0."""
    return node.run_tool("--cluster", "wait", node.address)


def check(node: DisqueNode) -> tuple[bool, set[str]]:
    """Returns whether `--cluster check` exits with 1, and the codes of the conditions that it describes in full."""
    finished = node.run_tool("--json", "--cluster", "check", node.address, timeout=CHECK_SECONDS)
    if finished.returncode not in (0, 1) or not finished.stdout:
        return False, set()
    conditions = json.loads(finished.stdout).get("conditions", [])
    codes = {each["code"] for each in conditions if all(each.get(name) for name in CHECK_FIELDS)}
    return (True, codes) if finished.returncode == 1 else (False, codes & CHECK_NOTES)


def metric_codes(node: DisqueNode) -> set[str]:
    return set(METRIC.findall(http_get(node, "/metrics")[1]))


def http_get(node: DisqueNode, path: str) -> tuple[int, str]:
    """Returns the status and the body."""
    connection = http.client.HTTPConnection(node.host, node.http_port, timeout=REPLY_SECONDS)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()
    except http.client.HTTPException as error:
        raise ConnectionError(error) from error
    finally:
        connection.close()


def info_codes(node: DisqueNode) -> set[str]:
    text = node.call("INFO", "health", timeout=REPLY_SECONDS).decode()
    return {code.replace("_", "-") for code in INFO_LINE.findall(text)}


def log_codes(node: DisqueNode, offset: int) -> set[str]:
    """Returns the conditions that the log reports as begun after `offset`, or as begun and not ended before it."""
    log = node.process.log.read_bytes()
    earlier, later = (LOG_LINE.findall(part.decode(errors="replace")) for part in (log[:offset], log[offset:]))
    last_events = {code: event for event, code in earlier}
    return {code for code, event in last_events.items() if event == "started"} | {
        code for event, code in later if event == "started"
    }


def remaining_trouble(nodes: Sequence[DisqueNode]) -> str | None:
    """Returns what the check, the metrics or INFO still report, or None if the cluster is healthy."""
    finished = nodes[0].run_tool("--cluster", "check", nodes[0].address, timeout=CHECK_SECONDS)
    if finished.returncode != 0:
        return " ".join((finished.stdout + finished.stderr).split())[:200]
    try:
        codes = {code for node in nodes for code in metric_codes(node) | info_codes(node)}
    except REQUEST_ERRORS as error:
        return f"a node does not report its health: {error}"
    return ", ".join(sorted(codes)) or None


class Watcher:
    """Polls all sources until each has named one of `causes`, at any node. The check is run against `entry`."""

    def __init__(self, causes: Collection[Condition], nodes: Sequence[DisqueNode], entry: DisqueNode) -> None:
        # For each source that has named a cause, the seconds that this took.
        self.named_after: dict[str, float] = {}
        # Whether the check found any fault. Servers before 0.6.0 describe theirs without a code.
        self.check_failed = False
        self._codes = {cause.value for cause in causes}
        self._began = time.monotonic()
        self._is_over = threading.Event()
        self._watch("check", partial(self._check, entry))
        for node in nodes:
            self._watch("metric", partial(metric_codes, node))
            self._watch("INFO", partial(info_codes, node))
            self._watch("log", partial(log_codes, node, node.process.log.stat().st_size))

    def unnamed_by(self) -> list[str]:
        return [source for source in SOURCES if source not in self.named_after]

    def stop(self) -> None:
        self._is_over.set()

    def _check(self, entry: DisqueNode) -> set[str]:
        failed, codes = check(entry)
        self.check_failed |= failed
        return codes

    def _watch(self, source: str, read: Callable[[], set[str]]) -> None:
        """Uses a thread for each source and node, so that a frozen node delays no other answer."""

        def poll() -> None:
            while source not in self.named_after and not self._is_over.wait(POLL_SECONDS):
                try:
                    codes = read()
                except (*REQUEST_ERRORS, DrillError):
                    continue
                if codes & self._codes and not self._is_over.is_set():
                    self.named_after.setdefault(source, time.monotonic() - self._began)

        threading.Thread(target=poll, daemon=True).start()
