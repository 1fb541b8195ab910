"""A cluster whose clients must log in, and the faults of the table."""

import contextlib
import signal

from processes import Node, start_cluster, wait_until
from stage import fields

from resp import ServerError

USER, PASSWORD = "mailer", "right"


class Cluster(contextlib.ExitStack):
    """Three nodes. Each keeps its own users, and the first is the Sentinel master."""

    tls = False

    def __init__(self, folder):
        super().__init__()
        self.folder = folder

    def start(self):
        # Without seeds, the others do not take in an empty node.
        nodes = [start_cluster(self, 1, options=["--appendfsync", "always"])[0] for _ in range(3)]
        for node in nodes[1:]:
            nodes[0].ask("CLUSTER", "MEET", "127.0.0.1", node.port)
        self._await_peers(*nodes)
        for node in nodes:
            node.ask("ACL", "SETUSER", USER, "on", f">{PASSWORD}", "~*", "+@all")
            node.ask("CLUSTER", "SAVECONFIG")

        def master():
            ports = {int(fields(node.ask("SENTINEL", "MASTER", "disque"))["port"]) for node in nodes}
            return len(ports) == 1 and ports.pop()

        port = wait_until(master, "the nodes agree on a master")
        self.nodes = sorted(nodes, key=lambda node: node.port != port)
        self.first, self.second, self.third = self.nodes
        self.urls = [f"disque://{USER}:{PASSWORD}@{node.address}" for node in self.nodes]
        self.url = f"disque://{USER}:{PASSWORD}@{','.join(node.address for node in self.nodes)}"

    def others(self, node):
        return [other for other in self.nodes if other is not node]

    def launch(self, process):
        self.callback(process.kill)
        process.start()
        return process

    def freeze(self):
        for node in self.nodes:
            node.process.send_signal(signal.SIGSTOP)

    def kill(self):
        for node in self.nodes:
            node.kill()

    def start_others(self):
        """Start all nodes but the first."""
        self.second.start()
        self.third.start()
        self._await_peers(self.second, self.third)

    def stop_first(self):
        self.first.process.terminate()
        self.first.process.wait()
        self._await_peers(self.second, self.third)

    def is_whole(self):
        return all(node.sees(2) for node in self.nodes)

    def replace_first(self):
        """Put an empty node at its address, which has no users and does not join."""
        self.stop_first()
        self.callback(Node(self.first.port, []).remove)

    def delete_user_at_first(self):
        self.first.ask("ACL", "DELUSER", USER)

    @staticmethod
    def _await_peers(*nodes):
        def accepts_jobs(node):
            with contextlib.suppress(ServerError):
                return node.sees(len(nodes) - 1) and node.ask("ADDJOB", "unused", "", 1000, "TTL", 1)

        wait_until(lambda: all(map(accepts_jobs, nodes)), "the running nodes accept jobs")
