"""Worker processes: what they inherit, and when they are replaced."""

import socketserver
import threading

from servers import PATIENCE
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
