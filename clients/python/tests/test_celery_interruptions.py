"""Celery's tasks without `acks_late`: one that is interrupted becomes a dead letter, and none runs twice."""

import contextlib
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from typing import Any

from celery import VERSION, Celery
from servers import PATIENCE, Server, await_members, eventually
from support import ServerTest, statistic

POOLS = ("prefork", "threads", "gevent", "solo")
#: Celery 5.4 does not report the tasks that a cold shutdown ends, and cannot terminate a greenlet.
IS_OLD = VERSION[:2] == (5, 4)
APPLICATION = """
import os, pathlib, time, celery
from celery.exceptions import Ignore, Reject
app = celery.Celery(broker=os.environ["BROKER"])
app.conf.broker_transport_options = {"retry": 1}
app.conf.broker_connection_retry_on_startup = True

def record(name):
    with open("runs", "a") as runs:
        print(name, file=runs)

@app.task(name="wait")
def wait(name):
    pathlib.Path("pid").write_text(str(os.getpid()))
    record(name)
    while not os.path.exists(name):
        time.sleep(0.01)

@app.task(name="end", bind=True)
def end(self, how):
    record(how)
    if how == "retry" and not self.request.retries:
        raise self.retry(countdown=0)
    if error := {"fail": ValueError, "ignore": Ignore, "reject": Reject}.get(how):
        raise error
"""


class InterruptionTest(ServerTest):
    def setUp(self) -> None:
        self.use(self.server("--appendonly", "yes", "--appendfsync", "always"))

    def use(self, node: Server) -> None:
        self.node, self.disque = node, self.client(node)
        self.url = f"disque://{node.address}"
        self.app = self.enter(Celery(broker=self.url, set_as_current=False))
        self.app.conf.broker_transport_options = {"retry": 1}
        self.directory = pathlib.Path(self.enter(tempfile.TemporaryDirectory()))
        (self.directory / "tasks.py").write_text(APPLICATION)
        (self.directory / "runs").touch()

    def work(self, pool: str, url: str | None = None) -> subprocess.Popen[bytes]:
        command = [sys.executable, "-m", "celery", "-A", "tasks", "worker", "-c", "1", "-P", pool, "--without-mingle"]
        environment = {**os.environ, "BROKER": url or self.url}
        with (self.directory / "log").open("a") as log:
            worker = subprocess.Popen(
                command, cwd=self.directory, env=environment, stdout=log, stderr=log, start_new_session=True
            )
        self.addCleanup(self.kill, worker)
        return worker

    def kill(self, worker: subprocess.Popen[bytes]) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(worker.pid, signal.SIGKILL)
        worker.wait()

    def runs(self) -> list[str]:
        return (self.directory / "runs").read_text().split()

    def jobs(self, queue: str = "celery") -> list[dict[str, Any]]:
        ids = self.disque.command("JSCAN", "BUSYLOOP", "QUEUE", queue)[1]
        jobs = [self.disque.show(id.decode()) for id in ids]
        return [job for job in jobs if job and job["state"] in ("active", "queued")]

    def start_task(self, name: str, **options: Any) -> Any:
        result = self.app.send_task("wait", [name], **options)
        self.until(lambda: name in self.runs() and any("last-error" in job for job in self.jobs()), "it has started")
        return result

    def until(self, holds: Any, what: str) -> None:
        try:
            eventually(holds, what)
        except AssertionError:
            self.fail(f"not reached: {what}\n{self.runs()}\n{self.jobs()}\n{(self.directory / 'log').read_text()}")

    def open_gate(self, name: str) -> None:
        (self.directory / name).touch()

    def check_no_job_is_left(self, runs: list[str]) -> None:
        self.until(lambda: not self.jobs() and len(self.runs()) >= len(runs), "all jobs have ended")
        self.assertCountEqual(self.runs(), runs)
        self.assertEqual(self.disque.dead_letters("celery"), [])

    def check_dead_letter(self, reason: str, runs: list[str]) -> None:
        self.until(lambda: not self.jobs() and self.disque.dead_letters("celery"), "there is a dead letter")
        [letter] = self.disque.dead_letters("celery")
        self.assertIn(reason, letter.last_error)
        self.assertCountEqual(self.runs(), runs)

    def each(self, *pools: str) -> Iterator[str]:
        for pool in pools:
            yield pool
            self.doCleanups()
            self.setUp()


class Crashes(InterruptionTest):
    def test_the_task_of_a_killed_worker_is_a_dead_letter_and_its_prefetched_tasks_run(self) -> None:
        for pool in self.each(*POOLS):
            with self.subTest(pool):
                self.app.send_task("wait", ["killed"])
                self.app.send_task("end", ["prefetched"])
                worker = self.work(pool)
                self.until(lambda: self.runs() and any("last-error" in job for job in self.jobs()), "it has started")
                self.kill(worker)
                self.work("solo")
                self.check_dead_letter("WorkerLostError", ["killed", "prefetched"])
                self.open_gate("killed")
                self.assertEqual(self.disque.redrive("celery"), 1)
                self.check_no_job_is_left(["killed", "prefetched", "killed"])

    def test_a_killed_child_and_a_cold_shutdown(self) -> None:
        worker = self.work("prefork")
        self.start_task("child")
        os.kill(int((self.directory / "pid").read_text()), signal.SIGKILL)
        self.check_dead_letter("WorkerLostError", ["child"])
        self.disque.command("QPURGE", "celery.dead")
        self.start_task("cold")
        worker.send_signal(signal.SIGQUIT)
        worker.wait(PATIENCE)
        if IS_OLD:
            self.work("solo")
        self.check_dead_letter("WorkerLostError" if IS_OLD else "a shutdown has interrupted", ["child", "cold"])

    def test_a_machine_is_lost_with_its_worker_and_its_node(self) -> None:
        lost, *others = self.cluster("--cluster-node-timeout", "500")
        self.use(lost)
        worker = self.work("threads")
        self.start_task("lost")
        self.disque = self.client(others[0])
        self.until(lambda: any("last-error" in job for job in self.jobs()), "another node has the mark")
        self.kill(worker)
        lost.kill()
        self.work("solo", f"disque://{others[0].address}")
        self.check_dead_letter("WorkerLostError", ["lost"])


class Endings(InterruptionTest):
    def test_a_task_that_ends_in_any_way_leaves_no_job(self) -> None:
        for pool in self.each(*POOLS):
            with self.subTest(pool):
                worker, runs = self.work(pool), ["succeed", "fail", "ignore", "reject", "retry"]
                for how in runs:
                    self.app.send_task("end", [how])
                self.app.send_task("end", ["expired"], expires=-1)
                self.check_no_job_is_left(runs := [*runs, "retry"])
                if pool in ("prefork", "gevent"):
                    self.app.send_task("wait", ["limited"], time_limit=0.5)
                    self.check_no_job_is_left(runs := [*runs, "limited"])
                if pool == "prefork" or (pool == "gevent" and not IS_OLD):
                    self.app.control.revoke(self.start_task("revoked").id, terminate=True)
                    self.check_no_job_is_left(runs := [*runs, "revoked"])
                self.start_task("warm")
                worker.terminate()
                self.until(lambda: "Warm shutdown" in (self.directory / "log").read_text(), "it has the signal")
                self.open_gate("warm")
                worker.wait(PATIENCE)
                self.check_no_job_is_left([*runs, "warm"])

    def test_a_task_outlasts_its_lease_and_an_outage_beside_another_worker(self) -> None:
        for pool in self.each(*POOLS):
            with self.subTest(pool):
                self.work(pool)
                self.start_task("long")
                self.node.kill()
                self.work("solo")
                self.until(lambda: "Cannot connect" in (self.directory / "log").read_text(), "the outage has lasted")
                self.node.start()
                await_members([self.node])
                self.until(lambda: self.renewals() >= 9, "three leases have passed")
                self.open_gate("long")
                self.check_no_job_is_left(["long"])

    def test_a_task_ends_during_an_outage(self) -> None:
        self.work("prefork")
        self.start_task("ends")
        self.node.kill()
        self.open_gate("ends")
        self.until(lambda: "onnection to broker lost" in (self.directory / "log").read_text(), "it has noticed")
        self.node.start()
        await_members([self.node])
        self.check_no_job_is_left(["ends"])

    def test_the_dead_letter_of_a_paused_worker_is_withdrawn_when_its_task_ends(self) -> None:
        worker = self.work("solo")
        self.start_task("paused")
        worker.send_signal(signal.SIGSTOP)
        self.work("solo")
        self.check_dead_letter("WorkerLostError", ["paused"])
        self.open_gate("paused")
        worker.send_signal(signal.SIGCONT)
        self.until(lambda: not self.disque.dead_letters("celery"), "it is withdrawn")
        self.check_no_job_is_left(["paused"])

    def test_a_task_whose_start_cannot_be_recorded_is_acknowledged_at_once(self) -> None:
        self.disque.command("ACL", "SETUSER", "blind", "on", ">secret", "~*", "+@all", "-show")
        self.work("solo", f"disque://blind:secret@{self.node.address}")
        self.app.send_task("wait", ["blind"])
        self.check_no_job_is_left(["blind"])
        self.assertIn("needs +nack and +show", (self.directory / "log").read_text())

    def test_so_is_one_on_a_server_that_is_out_of_memory(self) -> None:
        self.use(self.server())
        self.disque.add("ballast", "x" * (4 << 20))
        self.work("solo")
        self.start_task("first")
        self.app.send_task("wait", ["second"])
        self.disque.command("CONFIG", "SET", "maxmemory", "1mb")
        self.open_gate("first")
        self.check_no_job_is_left(["first", "second"])
        self.assertIn("no space to record its start", (self.directory / "log").read_text())

    def renewals(self) -> int:
        has_any = b"cmdstat_working" in self.disque.command("INFO", "commandstats")
        return statistic(self.disque, "commandstats", "cmdstat_working") if has_any else 0
