"""Servers on this machine, for the checks and measurements in utils."""
import contextlib, os, random, socket, subprocess, tempfile, time

from resp import Client, ServerError

ROOT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
RELEASE = os.path.join(os.environ.get("CARGO_TARGET_DIR", os.path.join(ROOT, "target")), "release")
# They lie below the ephemeral ports, and so do the ports for nodes, 10,000 above.
PORTS = iter(random.sample(range(10_000, 20_000), 10_000))


@contextlib.contextmanager
def started(*programs, options=()):
    """One node for each folder of programs. Three nodes become a cluster."""
    with tempfile.TemporaryDirectory() as folder:
        nodes = []
        try:
            for number, its in enumerate(programs):
                nodes.append(Node(os.path.join(folder, str(number)), its, options))
            if len(nodes) == 3:
                join(nodes)
            yield nodes
        finally:
            for node in nodes:
                node.kill()


def join(nodes):
    for node in nodes[1:]:
        nodes[0].call("CLUSTER", "MEET", "127.0.0.1", node.port)
    wait_until_whole(nodes)


def wait_until_whole(nodes):
    """Until each node can copy a job to both others."""
    for node in nodes:
        wait_for(lambda: accepts(node, "ADDJOB", "first", "x", 100, "REPLICATE", 3, "TTL", 1))


def accepts(node, *words):
    try:
        node.call(*words)
    except ServerError:
        return False
    return True


def wait_for_jobs(nodes, count):
    wait_for(lambda: all(b"registered_jobs:%d\r" % count in node.call("INFO", "jobs") for node in nodes))


class Node(Client):
    """A server, and a connection to it that is opened again at each start."""

    def __init__(self, folder, programs, options, login=()):
        os.mkdir(folder)
        self.login = login
        self.port = free_port()
        self.arguments = ["--port", str(self.port), "--dir", folder, "--bind", "127.0.0.1", "--appendonly", "no", *options]
        self.start(programs)

    def start(self, programs):
        program = os.path.join(programs, "disque-server")
        self.process = subprocess.Popen([program, *self.arguments], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        wait_for(self.is_ready)

    def is_ready(self):
        try:
            super().__init__(self.port, timeout=None)
        except OSError:
            return False
        if self.login:
            # A test may create the user only later.
            accepts(self, "AUTH", *self.login)
        return accepts(self, "QLEN", "q")

    def kill(self):
        self.process.kill()
        self.process.wait()

    def memory(self):
        """Resident bytes."""
        with open(f"/proc/{self.process.pid}/statm") as statm:
            return int(statm.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def free_port():
    """A port for clients whose port for nodes is free too, and another one at each call."""
    for port in PORTS:
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)), socket.create_server(("127.0.0.1", port + 10_000)):
            return port
    raise SystemExit("no port is free")


def cpu(nodes):
    """Processor time that the nodes have taken, in seconds, to the nanosecond."""
    total = 0
    for node in nodes:
        tasks = f"/proc/{node.process.pid}/task"
        for task in os.listdir(tasks):
            with open(f"{tasks}/{task}/schedstat") as file:
                total += int(file.read().split()[0])
    return total / 1e9


def wait_for(is_so, patience=30):
    end = time.monotonic() + patience
    while not is_so():
        if time.monotonic() > end:
            raise SystemExit("the nodes do not get ready")
        time.sleep(0.05)
