"""The transport in a process that gevent has patched."""

import subprocess
import sys

from servers import PATIENCE
from support import ServerTest

RECONNECTING = """
# `celery worker -P gevent` imports Kombu before gevent has patched the module `time`.
import kombu.entity, kombu.utils.functional
from gevent import monkey
monkey.patch_all()
import os, signal, sys

address, pid = sys.argv[1], int(sys.argv[2])
connection = kombu.Connection(f"disque://{address}", transport_options={"socket_timeout": 0.5}, connect_timeout=None)
os.kill(pid, signal.SIGSTOP)
connection.ensure_connection(lambda *_: os.kill(pid, signal.SIGCONT), interval_start=0.1, interval_step=0)
"""


class Gevent(ServerTest):
    def test_a_retry_notices_the_end_of_an_outage(self):
        server = self.server()
        command = [sys.executable, "-W", "ignore", "-c", RECONNECTING, server.address, str(server.process.pid)]
        subprocess.run(command, timeout=PATIENCE, check=True)
