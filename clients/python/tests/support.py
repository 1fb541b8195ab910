"""Fixtures for tests that need servers, TLS or forked processes."""

import multiprocessing
import os
import pathlib
import re
import traceback
import unittest
from unittest import mock

from disque import Disque
from servers import PATIENCE, Server, cluster, free_port

CERTIFICATES = pathlib.Path(__file__).resolve().parents[3] / "tests" / "tls"
FORK = multiprocessing.get_context("fork")


def pem(name):
    return str(CERTIFICATES / name)


class ServerTest(unittest.TestCase):
    def server(self, *options, port=None):
        server = Server(*options, port=port)
        self.addCleanup(server.remove)
        return server

    def tls_server(self, *options, mutual=False):
        """Start a TLS-only server. Its certificate covers `address`, but not `wrong_address`."""
        port = free_port()
        server = self.server(
            # The address by which the start is awaited is bound last.
            *("--port", "0", "--tls-port", str(port), "--bind", "127.0.0.2", "127.0.0.1"),
            *("--tls-cert-file", pem("server.crt"), "--tls-key-file", pem("server.key")),
            *("--tls-ca-cert-file", pem("authority.crt"), "--tls-auth-clients", "yes" if mutual else "no"),
            *options,
            port=port,
        )
        server.wrong_address = f"127.0.0.2:{port}"
        return server

    def trust_test_ca(self):
        patch = mock.patch.dict(os.environ, SSL_CERT_FILE=pem("authority.crt"))
        patch.start()
        self.addCleanup(patch.stop)

    def keep_getjob_open(self):
        """Kombu's transport waits only a second in each GETJOB, which a slow test could miss."""
        self.enter(mock.patch("disque._celery._fetcher.WAIT", 3 * PATIENCE))

    def fork(self, function):
        """Call `function` in a child process. Return a function that waits for its result."""
        receiver, sender = FORK.Pipe(duplex=False)

        def main():
            try:
                sender.send((True, function()))
            except Exception:
                sender.send((False, traceback.format_exc()))

        child = FORK.Process(target=main)
        child.start()
        self.addCleanup(child.join)
        self.addCleanup(child.kill)

        def result():
            self.assertTrue(receiver.poll(PATIENCE), "the child process hangs")
            succeeded, value = receiver.recv()
            self.assertTrue(succeeded, value)
            return value

        return result

    def cluster(self, *options):
        nodes = cluster(3, *options)
        for node in nodes:
            self.addCleanup(node.remove)
        return nodes

    def client(self, server, **options):
        return self.enter(Disque(server.address, **options))

    def enter(self, context):
        value = context.__enter__()
        self.addCleanup(context.__exit__, None, None, None)
        return value


def statistic(client, section, name):
    return int(re.search(rf"^{name}\D+(\d+)", client.command("INFO", section).decode(), re.M)[1])
