"""Worker processes: what they inherit, and when they are replaced."""

import os
import signal
import socketserver
import threading

import disque
import disque.asyncio
from servers import PATIENCE, eventually
from workers import WorkerTest


class Database(socketserver.StreamRequestHandler):
    """Answers each line with the port of the connection's client."""

    def handle(self):
        for _ in self.rfile:
            self.wfile.write(b"%d" % self.client_address[1])


CONNECTED = """
import os, socket, time, disque, disque.asyncio
database, importer = socket.create_connection(DATABASE), os.getpid()
worker = PACKAGE.Worker(ADDRESS)
worker.threads = worker.tasks = 1

@worker.task
def query(name):
    open(name, "w").close()
    while not all(map(os.path.exists, "ab")):  # Each process gets one job.
        time.sleep(0.01)
    try:
        database.sendall(b"\\n")
        return database.recv(100).decode()
    except OSError:
        return "closed"
"""


class Connections(WorkerTest):
    def ports(self, code, *arguments, package="disque"):
        """The connections through which two processes reach the database."""
        database = self.enter(socketserver.ThreadingTCPServer(("127.0.0.1", 0), Database))
        database.daemon_threads = True
        threading.Thread(target=database.serve_forever, args=(0.01,)).start()
        self.addCleanup(database.shutdown)
        code = CONNECTED.replace("DATABASE", repr(database.server_address)).replace("PACKAGE", package) + code
        process = self.program(code, *arguments)
        task = self.worker.task(queue="query")(lambda name: None)
        ports = [handle.result(PATIENCE) for handle in [task.enqueue("a"), task.enqueue("b")]]
        process.terminate()
        self.assertEqual(process.wait(PATIENCE), 0)
        return ports

    def test_each_process_of_the_command_has_its_own(self):
        self.assertEqual(len(set(self.ports("", "-m", "disque", "app", "--processes", "2"))), 2)

    def test_each_asyncio_process_has_its_own(self):
        ports = self.ports("", "-m", "disque", "app", "--processes", "2", package="disque.asyncio")
        self.assertEqual(len(set(ports)), 2)

    def test_a_forked_process_finds_them_closed(self):
        self.assertEqual(self.ports("worker.run(processes=2)"), ["closed"] * 2)

    def test_an_application_that_listens_on_a_port_is_imported_once(self):
        code = "metrics = socket.create_server(('127.0.0.1', 0))"
        self.assertEqual(self.ports(code, "-m", "disque", "app", "--processes", "2"), ["closed"] * 2)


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
            self.enqueue("hang").result(PATIENCE)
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


class Asyncio(Threads):
    package = disque.asyncio


class Command(WorkerTest):
    command, enqueue = Threads.command, Threads.enqueue

    def test_a_frozen_process_is_killed(self):
        self.command()
        self.assertRaisesRegex(disque.JobFailed, "time-limit", self.enqueue("freeze").result, PATIENCE)

    def test_the_applications_logging_and_signal_handlers_work(self):
        code = """
import logging, signal
logging.basicConfig(level="INFO", format="own %(message)s")
signal.signal(signal.SIGUSR1, lambda *_: print("signalled"))"""
        process = self.command(code=code)
        self.assertRegex(process.stdout.readline(), "^own 10 threads")
        self.enqueue("pid").result(PATIENCE)
        process.send_signal(signal.SIGUSR1)
        self.assertEqual(process.stdout.readline(), "signalled\n")

    def test_a_new_process_knows_the_nodes_that_an_earlier_one_has_discovered(self):
        self.node, survivor, _ = self.cluster()
        # The first process ends before it polls a second time, as a busy one may.
        self.command("--max-tasks", "2", code="disque.worker.POLL = 1 if count_run('start') == 1 else 0.05")
        first = self.enqueue("pid").result(PATIENCE)
        self.node.kill()
        self.node = survivor
        eventually(lambda: self.enqueue_with_two_replicas().result(PATIENCE) != first, "a new process works")

    def enqueue_with_two_replicas(self):
        return disque.Worker(self.node.address).task(queue="pid", replicate=2)(lambda: None).enqueue()

    def test_mistakes_in_the_options(self):
        for options, text in [(["--only", "nothing"], "no task or queue 'nothing'"), (["--max-memory", "5"], "500mb")]:
            process = self.command(*options)
            self.assertIn(text, process.communicate(timeout=PATIENCE)[0])
            self.assertNotEqual(process.returncode, 0)

    def test_changed_code_is_reloaded_also_after_a_syntax_error(self):
        process = self.command("--reload", code="worker.task(queue='file')(lambda: os.path.abspath(__file__))")
        path = self.enqueue("file").result(PATIENCE)
        with open(path) as file:
            code = file.read()
        for text, awaited in [("(", "cannot start until"), (code + "\nworker.on('new')(print)", "file, new")]:
            with open(f"{path}.new", "w") as file:
                file.write(text)
            os.replace(f"{path}.new", path)
            self.assertTrue(any(awaited in line for line in process.stdout))

    def test_a_worker_without_a_supervisor_ends_when_hung_jobs_have_used_it_up(self):
        release = threading.Event()
        self.addCleanup(release.set)
        worker = disque.Worker(self.node.address, threads=1, time_limit=0.01, grace=0)
        worker.on("q")(lambda job: release.wait())
        self.disque.add_many("q", ["x"] * 2)
        self.assertRaises(disque.WorkerStuck, worker.run)
        self.assertTrue(self.has_logged("runs on after its time limit"))
