"""The worker command: how it starts and stops, what it leaves behind, and its health port."""

import os
import signal
import socket
import sys
import unittest
import urllib.error
import urllib.request

import disque.asyncio
from programs import CommandTest, can_be_process_1, is_alive
from servers import PATIENCE, eventually

SUBPROCESS = """
@worker.task
def convert(name):
    note("started", name, (child := subprocess.Popen(["sleep", "600"])).pid)
    child.wait()
"""


class Threads(CommandTest):
    def test_a_signal_ends_a_start_hook_that_hangs(self):
        self.command(code="worker.on_start(lambda: note('waiting') or (asyncio if IS_ASYNC else time).sleep(600))")
        self.line("waiting")
        self.process.terminate()
        self.assertEqual((self.process.wait(PATIENCE), self.matching("killed")), (0, []))

    def test_a_failing_start_hook_has_a_stack_trace_despite_dictconfig(self):
        code = """
import logging.config
logging.config.dictConfig({"version": 1})
@worker.on_start
def connect():
    raise ValueError("no database")"""
        self.command(code=code, method="spawn")
        self.assertEqual(self.process.wait(PATIENCE), 1)
        self.line("in connect")

    def test_hooks_see_the_time_limit_of_a_task_that_stops_and_cannot_suppress_it(self):
        code = """
worker._around.insert(0, lambda job: contextlib.suppress(Exception))
@task(time_limit=0.05)
def slow(name):
    while not disque.current_job().cancellation.is_set():
        yield 0.01"""
        self.command(code=code)
        self.assertRaisesRegex(disque.JobFailed, "time-limit", self.enqueue("slow").result, PATIENCE)
        self.line("hook slow JobAborted")

    def test_the_module_of_the_tasks_may_patch_with_gevent(self):
        code = f"""
from gevent import monkey; monkey.patch_all()
import time, {self.package.__name__} as package
worker = package.Worker(ADDRESS)
worker.task(queue="q")(lambda: time.sleep(0.02))"""
        task = self.worker.task(queue="q")(lambda: None)
        handles = [task.enqueue() for _ in range(200)]
        process = self.program(code, "-m", "disque", "app", "--threads", "50")
        self.assertEqual([each.result(PATIENCE) for each in handles], [None] * 200)
        process.terminate()
        self.assertEqual(process.wait(PATIENCE), 0)


class Asyncio(Threads):
    package = disque.asyncio


class Descendants(CommandTest):
    def test_a_hangup_stops_the_worker_after_its_jobs(self):
        self.command("--health-port", "127.0.0.1:0", method="spawn")
        report, _ = self.start_job("report", "a")
        self.process.send_signal(signal.SIGHUP)
        eventually(lambda: get(self, "/health/ready") == (503, "stopping\n"), "it is stopping")
        self.release("a")
        self.assert_ran_once(report, "a")
        self.assertEqual(self.process.wait(PATIENCE), 0)

    def test_an_application_that_handles_a_hangup_gets_it(self):
        self.command(code="import signal\nsignal.signal(signal.SIGHUP, lambda *_: note('reopened'))", method="spawn")
        first = self.enqueue("pid").result(PATIENCE)
        self.process.send_signal(signal.SIGHUP)
        self.line("reopened")
        self.assertEqual(self.enqueue("pid").result(PATIENCE), first)

    def test_a_subprocess_ends_with_the_worker_even_if_the_supervisor_is_killed(self):
        for number in (signal.SIGTERM, signal.SIGKILL):
            self.command("--grace", "0", code=SUBPROCESS, method="spawn")
            handle, subprocess_id = self.start_job("convert", number.name)
            # Ctrl-C goes to the supervisor's group.
            self.assertNotEqual(os.getpgid(subprocess_id), os.getpgid(self.process.pid))
            self.process.send_signal(number)
            eventually(lambda pid=subprocess_id: not is_alive(pid), "the subprocess has ended")
            self.assertEqual(handle.status().state, "waiting")
            handle.cancel()

    @unittest.skipUnless(can_be_process_1(), "it needs a PID namespace")
    def test_process_1_reaps_orphans(self):
        code = """
import os, subprocess, time, disque
worker = disque.Worker(ADDRESS)
@worker.on("q")
def leave_orphan(job):
    orphan = int(subprocess.check_output("sleep 0.1 >/dev/null & echo $!", shell=True))
    while os.path.exists(f"/proc/{orphan}"):
        time.sleep(0.01)
    return str(os.getppid())"""
        command = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", sys.executable, "-m", "disque", "app"]
        self.program(code, "-c", f"import os; os.execvp('unshare', {command})")
        self.assertEqual(self.disque.call("q", "x", timeout=PATIENCE), b"1")


def get(test, path):
    address = test.line("health checks are served on").split()[-1]
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{address}{path}") as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


class Health(CommandTest):
    def await_answer(self, path, status, text):
        eventually(lambda: (answer := get(self, path))[0] == status and text in answer[1], f"{path} says {text}")

    def test_checks_and_metrics(self):
        code = "worker.on_start(lambda: [time.sleep(each) for each in until('ready')])"
        self.command("--health-port", "127.0.0.1:0", code=code)
        self.assertEqual(get(self, "/health/live"), (200, "ok\n"))
        self.assertEqual(get(self, "/health/ready"), (503, "starting\n"))
        self.assertEqual(get(self, "/other")[0], 404)
        self.release("ready")
        report, pid = self.start_job("report", "a")
        self.await_answer("/health/ready?verbose", 200, "ok")
        self.await_answer("/metrics", 200, 'disque_worker_jobs_running{queue="report"} 1\n')
        os.kill(pid, signal.SIGKILL)
        self.release("a")
        report.result(PATIENCE)
        for sample in (
            'attempts_total{queue="report",outcome="returned"} 1',
            'attempts_total{queue="report",outcome="succeeded"} 1',
            'process_exits_total{reason="crashed"} 1',
            'processes{state="serving"} 1',
        ):
            self.await_answer("/metrics", 200, f"\ndisque_worker_{sample}\n")
        self.node.kill()
        self.await_answer("/health/ready", 503, "no node answers")
        self.assertEqual(get(self, "/health/live")[0], 200)

    def test_mistakes_in_the_options(self):
        port = self.enter(socket.create_server(("127.0.0.1", 0))).getsockname()[1]
        for option, text in [
            (f"--health-port=127.0.0.1:{port}", "--health-port cannot listen on"),
            ("--health-port=70000", "is not a port"),
            ("--grace=nan", "is not a number of seconds"),
        ]:
            process = self.program("", "-m", "disque", "app", option)
            self.assertIn(text, process.communicate(timeout=PATIENCE)[0])
            self.assertNotEqual(process.returncode, 0)
