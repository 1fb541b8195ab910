"""One task's trouble harms no other job of its worker."""

import contextlib
import http.client

import disque
from programs import CommandTest, is_alive
from servers import PATIENCE, eventually, free_port

BLOCKERS = """
import disque._supervision._frozen
# This reaches a supervisor that forks.
disque._supervision._frozen.KILL_AFTER = 1.5

@task(time_limit=120)
def compute(name):
    note("started", name, os.getpid())
    yield from until("mailing")
    ctypes.PyDLL(None).sleep(5)
    open("computed", "w").close()
    yield 0

@task(time_limit=2)
def mail(name):
    note("started", name, os.getpid())
    open("mailing", "w").close()
    yield from until("computed")
    yield 0.1

@task(time_limit=0.1)
def spin(name):
    re.match("(a+)+b", "a" * 100)  # It never releases the GIL.
    yield

@task(time_limit=0.1)
def deadlock(name):
    ctypes.PyDLL(None).sleep(600)
    yield
"""
SUBPROCESS = """
@task(time_limit=0.3)
def convert(name):
    child = subprocess.Popen(["sleep", "600"])
    note("started", name, child.pid)
    while True:
        yield 0.01
"""
REPORTING_IMPORTS = """
import sys, threading
def report_import(event, arguments, supervisor=os.getpid()):
    if event == "import" and os.getpid() == supervisor and threading.current_thread() is not threading.main_thread():
        note("a thread imports", arguments[0])
sys.addaudithook(report_import)
"""
LISTENING = """
listener = []
worker.on_start(lambda: listener.append(socket.create_server(("127.0.0.1", PORT))))
"""


class Threads(CommandTest):
    def test_a_healthy_job_finishes_in_a_process_that_a_hung_one_retires(self):
        self.command("--grace", "0")
        report, first = self.start_job("report", "a")
        hung = self.enqueue("hang")
        self.line("this process is replaced")
        eventually(lambda: self.enqueue("pid").result(PATIENCE) != first, "the replacement works")
        self.line("hook hang JobAborted")
        self.assertEqual(hung.status().state, "running")
        self.release("a")
        self.assert_ran_once(report, "a")
        self.assertRaisesRegex(disque.JobFailed, "time-limit", hung.result, PATIENCE)
        self.line("is dead-lettered: JobAborted: time-limit")
        self.assertEqual(self.matching("hook "), ["hook hang JobAborted"])

    def test_the_newest_process_keeps_working_while_too_many_retire(self):
        self.command(
            "--max-tasks",
            "1",
            code="import disque._supervision._supervisor\ndisque._supervision._supervisor.FEWEST_RETIRING = 1",
        )
        jobs = {name: self.start_job("report", name) for name in "abc"}
        self.assertNotEqual(jobs["a"][1], jobs["b"][1])
        self.assertEqual(jobs["b"][1], jobs["c"][1])
        self.line("keeps working")
        self.release("a")
        eventually(lambda: self.enqueue("pid").result(PATIENCE) != jobs["b"][1], "it is replaced once there is room")
        for name, (handle, _) in jobs.items():
            self.release(name)
            self.assert_ran_once(handle, name)

    def test_a_job_that_holds_the_gil_within_its_limit_finishes_and_so_do_the_others(self):
        # The supervisor needs to watch the threads for a while to tell which one blocks.
        self.command(code=BLOCKERS + "disque._supervision._frozen.WARN_AFTER = 2")
        computation, _ = self.start_job("compute", "sum", lease=3)
        mail, _ = self.start_job("mail", "mail", lease=3)
        self.assert_ran_once(computation, "sum")
        self.assert_ran_once(mail, "mail")
        self.line("has been blocked for 2 s by a job of compute")

    def test_a_job_that_holds_the_gil_beyond_its_limit_is_the_only_one_to_fail(self):
        self.command(code=BLOCKERS)
        report, _ = self.start_job("report", "a")
        culprit = self.enqueue("spin")
        self.assertRaisesRegex(disque.JobFailed, "time-limit", culprit.result, PATIENCE)
        self.line("hook spin JobAborted")
        self.line("hook report ProcessDied")
        self.release("a")
        report.result(PATIENCE)

    def test_a_job_that_holds_the_gil_without_computing_is_found_too(self):
        self.command(code=BLOCKERS)
        report, _ = self.start_job("report", "a")
        self.assertRaisesRegex(disque.JobFailed, "time-limit", self.enqueue("deadlock").result, PATIENCE)
        self.release("a")
        report.result(PATIENCE)

    def test_no_subprocess_outlives_its_attempt(self):
        self.command(code=SUBPROCESS)
        handle, first = self.start_job("convert", "a", max_attempts=2)
        eventually(lambda: len(self.matching("started a")) == 2, "it is retried")
        self.assertFalse(is_alive(first), self.lines)
        self.assertRaisesRegex(disque.JobFailed, "time-limit", handle.result, PATIENCE)
        self.assertFalse(is_alive(int(self.matching("started a")[1].split()[-1])), self.lines)
        eventually(lambda: len(self.matching("hook ")) >= 2, "the hooks have seen both attempts")
        self.assertEqual(self.matching("hook "), ["hook convert JobAborted"] * 2)

    def test_no_thread_of_the_supervisor_imports_while_it_may_fork(self):
        """A process that is forked during an import inherits the module's lock, and hangs when it needs the module."""
        port = free_port()
        self.command("--health-port", f"127.0.0.1:{port}", code=REPORTING_IMPORTS)
        report, _ = self.start_job("report", "a")
        self.assertRaisesRegex(disque.JobFailed, "ProcessDied", self.enqueue("crash").result, PATIENCE)
        self.release("a")
        report.result(PATIENCE)
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as health:
            health.request("GET", "/metrics")
            self.assertEqual(health.getresponse().status, 200)
        self.assertEqual(self.matching("a thread imports"), [])

    def test_an_application_with_its_own_port_is_replaced_in_place(self):
        self.command(code=LISTENING.replace("PORT", str(free_port())))
        report, _ = self.start_job("report", "a")
        culprit = self.enqueue("crash")
        self.line("replaced in place")
        self.release("a")
        report.result(PATIENCE)
        self.assertRaisesRegex(disque.JobFailed, "ProcessDied", culprit.result, PATIENCE)
        self.assertRaisesRegex(disque.JobFailed, "time-limit", self.enqueue("hang").result, PATIENCE)
        self.enqueue("pid").result(PATIENCE)
        self.line("hook crash ProcessDied")
