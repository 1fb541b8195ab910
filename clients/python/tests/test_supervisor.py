"""The supervisor: what its processes inherit, and its options, signals and reloading."""

import os
import signal
import socketserver
import threading

import disque
import test_processes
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


class Command(WorkerTest):
    command, enqueue = test_processes.Threads.command, test_processes.Threads.enqueue

    def test_a_frozen_process_is_killed(self):
        self.command()
        self.assertRaisesRegex(disque.JobFailed, "time-limit", self.enqueue("freeze", max_attempts=1).result, PATIENCE)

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

    def test_a_signal_during_the_import_reaches_the_application_afterwards(self):
        code = """
import signal
signal.signal(signal.SIGUSR1, lambda *_: open("signalled", "w").close())
os.kill(os.getppid(), signal.SIGUSR1)
"""
        self.command(code=code)
        self.enqueue("block", name="signalled").result(PATIENCE)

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
