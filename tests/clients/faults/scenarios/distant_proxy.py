"""A TCP proxy that delays a node's replies."""

import contextlib
import select
import socket
import socketserver
import time

from lossy_proxy import LossyProxy

ROUND_TRIP = 0.1


class DistantProxy(LossyProxy):
    """Passes on the node's replies once per round trip, and nothing once it is silent."""

    def __init__(self, port: int) -> None:
        super().__init__(port)
        self.RequestHandlerClass, self.is_silent = DistantConnection, False


class DistantConnection(socketserver.BaseRequestHandler):
    server: DistantProxy

    def handle(self) -> None:
        with contextlib.suppress(OSError), socket.create_connection(self.server.target) as node:
            while True:
                source = select.select([self.request, node], [], [])[0][0]
                time.sleep(ROUND_TRIP if source is node else 0)
                if not (data := source.recv(1 << 20)):
                    return
                if not self.server.is_silent:
                    (self.request if source is node else node).sendall(data)
