"""Runs examples/spring-app on three nodes, through a kill, a freeze and a deploy. `build programs` builds it."""

import contextlib
import itertools
import json
import signal
import subprocess
import threading
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import postgres
import psycopg
from installations import JAVA_PROGRAMS, JVM, ROOT
from processes import PATIENCE, Node, start_cluster, wait_until
from servers import free_port

JAR = ROOT / "examples/spring-app/target/shop.jar"
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Instance:
    """One process of the shop."""

    def __init__(self, cleanup: contextlib.ExitStack, log: Path, *options: str) -> None:
        self.port = free_port()
        sockets = ":".join(map(str, JAVA_PROGRAMS.glob("dependency/junixsocket*")))
        launcher = [*JVM, "-cp", f"{JAR}:{sockets}", "org.springframework.boot.loader.launch.JarLauncher"]
        with log.open("w") as file:
            command = [*launcher, "--server.address=127.0.0.1", f"--server.port={self.port}", *options]
            self.process = cleanup.enter_context(subprocess.Popen(command, stdout=file, stderr=file))
        cleanup.callback(self.process.kill)
        wait_until(self._is_healthy, "the shop is up")

    def ask(self, path: str, item: str | None = None) -> str | None:
        """Returns None for an error."""
        body = f"item={item}".encode() if item else None
        try:
            with OPENER.open(f"http://127.0.0.1:{self.port}{path}", body, PATIENCE) as response:
                return str(response.read().decode())
        except urllib.error.HTTPError as error:
            error.close()
            return None

    def _is_healthy(self) -> bool:
        assert self.process.poll() is None, "the shop has exited"
        with contextlib.suppress(OSError):
            return self.ask("/actuator/health") is not None
        return False


class Customers:
    """Sends requests to the instance `shop`, and keeps their answers."""

    def __init__(self, shop: Instance) -> None:
        self.shop, self.stop = shop, threading.Event()
        self.answers: dict[str, list[str | None]] = {"/orders": [], "/quotes": []}
        self.longest = dict.fromkeys(self.answers, 0.0)

    def keep_asking(self, path: str) -> None:
        while not self.stop.wait(0.04):
            began = time.monotonic()
            self.answers[path].append(self.shop.ask(path, "book"))
            self.longest[path] = max(self.longest[path], time.monotonic() - began)

    def await_progress(self) -> None:
        for answers in self.answers.values():
            count = len(answers) + 20
            wait_until(lambda answers=answers, count=count: len(answers) >= count, "requests are answered")


def busiest(nodes: list[Node]) -> Node:
    """Returns the node at which the worker waits."""
    return wait_until(lambda: next((each for each in nodes if each.blocked_clients("ship")), None), "the worker waits")


def test_no_job_is_lost_and_no_request_fails(cleanup: contextlib.ExitStack, tmp_path: Path) -> None:
    url, nodes = cleanup.enter_context(postgres.started()).new_database(), start_cluster(cleanup, 3)
    options = [f"--disque.url={','.join(node.address for node in nodes)}"]
    options += [f"--spring.datasource.url={postgres.jdbc_url(url)}"]
    customers = Customers(old := Instance(cleanup, tmp_path / "old.log", *options))
    assert old.ask("/orders", "unicorn") is None
    piano = old.ask("/orders", "piano")
    wait_until(lambda: old.ask(f"/orders/{piano}") == "refunded", "the hook has run")
    assert len(nodes[0].ask("CRON", "LIST")) == 1

    with ThreadPoolExecutor() as threads, contextlib.ExitStack() as stack:
        stack.callback(customers.stop.set)
        loads = [threads.submit(customers.keep_asking, path) for path in customers.answers]
        for fault in (signal.SIGKILL, signal.SIGSTOP):
            customers.await_progress()
            (node := busiest(nodes)).process.send_signal(fault)
            busiest([each for each in nodes if each is not node])
            customers.await_progress()
            if fault == signal.SIGKILL:
                node.process.wait()
                node.start()
            else:
                node.process.send_signal(signal.SIGCONT)
            wait_until(lambda: all(each.sees(2) for each in nodes), "the node is back")
        customers.shop = new = Instance(cleanup, tmp_path / "new.log", *options, "--shop.report=0 0 9 * * MON-FRI")
        customers.await_progress()
        old.process.terminate()
        old.process.wait(PATIENCE)
        customers.await_progress()
    for load in loads:
        load.result()

    orders, quotes = customers.answers.values()
    assert None not in itertools.chain(orders, quotes)
    database = cleanup.enter_context(psycopg.connect(url, autocommit=True))
    states = "SELECT state, count(*) FROM orders GROUP BY state"
    wait_until(lambda: dict(database.execute(states)) == {"shipped": len(orders), "refunded": 1}, "all are shipped")
    assert {new.ask(f"/quotes/{job}") for job in quotes} == {"400"}
    assert sum(node.ask("QLEN", "ship.dead") for node in nodes) == 1
    assert b"0 9 " in repr(nodes[0].ask("CRON", "LIST")).encode()
    assert json.loads(new.ask("/actuator/metrics/disque.process") or "")["measurements"][0]["value"] > 0
    print(f"{len(orders)} orders and {len(quotes)} quotes; the longest requests took {customers.longest}")
