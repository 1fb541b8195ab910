"""Worker processes with threads: when they are replaced, and what becomes of their jobs."""

import os
import signal

import disque
from servers import PATIENCE, eventually
from workers import WorkerTest

APPLICATION = """
import fcntl, os, re, time, disque, disque.asyncio
worker = PACKAGE.Worker(ADDRESS, grace=GRACE)

def wait_for(*names):
    while not all(map(os.path.exists, names)):
        time.sleep(0.01)

@worker.task
def pid():
    return os.getpid()

def count_run(name):
    with open(name + ".runs", "a") as file:
        file.write("x")
        return file.tell()

@worker.task
def neighbour(name):
    count_run(name)
    wait_for("crashed-twice")
    return disque.current_job().nacks

@worker.task
def crash(names):
    wait_for(*(f"{name}.runs" for name in names))
    if count_run("crash") == 2:
        open("crashed-twice", "w").close()
    os.kill(os.getpid(), 9)

@worker.task
def block(name):
    disque.current_job().progress(str(os.getpid()))
    wait_for(name)

@worker.task
def starts():
    return os.path.getsize("start.runs")

@worker.task
def release(name):
    open(name, "w").close()

@worker.task(time_limit=0.1, max_attempts=2)
def hang():
    fcntl.flock(os.open("lock", os.O_CREAT), fcntl.LOCK_EX | fcntl.LOCK_NB)  # Fails beside an earlier attempt.
    time.sleep(600)

@worker.task(time_limit=0.1, max_attempts=1)
def freeze():
    re.match("(a+)+b", "a" * 100)  # It never releases the GIL.
"""


class Threads(WorkerTest):
    def command(self, *options, code="", grace=30):
        code = APPLICATION.replace("PACKAGE", self.package.__name__).replace("GRACE", str(grace)) + code
        process = self.program(code, "-m", "disque", "app", *options)
        self.addCleanup(process.wait, PATIENCE)
        self.addCleanup(process.terminate)
        return process

    def enqueue(self, queue, max_attempts=5, **arguments):
        task = disque.Worker(self.node.address).task(queue=queue)(lambda name=None, names=None: None)
        return task.using(max_attempts=max_attempts).enqueue(**arguments)

    def pid_of(self, handle, other_than=None):
        """The process in which a `block` task runs."""
        seen = []
        eventually(lambda: seen.append(handle.status().progress) or seen[-1] not in (None, str(other_than)), "it runs")
        return int(seen[-1])

    def test_a_hung_task_is_stopped_with_its_process(self):
        self.command(grace=0)
        first = self.enqueue("pid").result(PATIENCE)
        with self.assertRaisesRegex(disque.JobFailed, "time-limit"):
            self.enqueue("hang", max_attempts=2).result(PATIENCE)
        [letter] = self.disque.dead_letters("hang")
        self.assertEqual([each.reason for each in self.disque.history(letter.id)], ["JobAborted: time-limit"] * 2)
        self.assertNotEqual(self.enqueue("pid").result(PATIENCE), first)

    def test_only_the_task_that_kills_its_process_is_dead_lettered(self):
        self.command()
        culprit = self.enqueue("crash", 1, names=list("abcdefg"))
        eventually(lambda: culprit.status().state == "running", "it is not the newest job")
        neighbours = [self.enqueue("neighbour", 1, name=name) for name in "abcdefg"]
        self.assertRaisesRegex(disque.JobFailed, "ProcessDied: .* signal 9", culprit.result, 2 * PATIENCE)
        self.assertEqual([each.result(PATIENCE) for each in neighbours], [0] * 7)

    def test_other_jobs_run_while_a_suspect_runs_alone(self):
        self.command()
        long = self.enqueue("block", name="long")
        first = self.pid_of(long)
        culprit = self.enqueue("crash", 2, names=[])
        self.assertRaisesRegex(disque.JobFailed, "ProcessDied: .* signal 9[^;]*$", culprit.result, PATIENCE)
        # The culprit has killed only one process that had other jobs.
        self.assertEqual(self.disque.show(long.id)["additional-deliveries"], 1)
        second = self.pid_of(long, other_than=first)
        os.kill(second, signal.SIGKILL)
        isolator = self.pid_of(long, other_than=second)
        self.assertNotEqual(self.enqueue("pid").result(PATIENCE), isolator)
        self.enqueue("release", name="long")
        long.result(PATIENCE)

    def test_a_process_with_a_hung_task_works_until_its_replacement_is_ready(self):
        self.command(code="worker.on_start(lambda: count_run('start') > 1 and wait_for('ready'))", grace=0)
        first = self.enqueue("pid").result(PATIENCE)
        hung = self.enqueue("hang", 1)
        eventually(lambda: self.enqueue("starts").result(PATIENCE) == 2, "the replacement is starting")
        self.assertEqual(self.enqueue("pid").result(PATIENCE), first)
        self.enqueue("release", name="ready")
        self.assertRaisesRegex(disque.JobFailed, "time-limit", hung.result, PATIENCE)

    def test_a_process_is_replaced_after_its_tasks_or_memory_and_runs_its_hooks(self):
        code = "".join(f"worker.on_{when}(lambda: print({when!r}, os.getpid()))\n" for when in ("start", "stop"))
        for options, tasks in [(["--max-tasks", "2"], 2), (["--max-memory", "1mb", "--threads", "1"], 1)]:
            process = self.command("--only", "pid", *options, code=code)
            pids = [self.enqueue("pid").result(PATIENCE) for _ in range(tasks + 1)]
            self.assertEqual([pids.count(pids[0]), len(set(pids))], [tasks, 2])
            process.terminate()
            output = process.communicate(timeout=PATIENCE)[0]
            self.assertRegex(output, f"(?s)start {pids[0]}.*wait for jobs of pid\n.*stop {pids[0]}")

    def test_a_hung_function_does_not_outlast_the_grace_period(self):
        process = self.command(grace=0)
        handle = self.enqueue("neighbour", name="a")
        eventually(lambda: handle.status().state == "running", "it runs")
        process.terminate()
        self.assertEqual((process.wait(PATIENCE), handle.status().state), (0, "waiting"))
