"""A TCP proxy in front of one node, which can inject a fault just before a command."""

import contextlib
import socket
import threading


class Proxy:
    def __init__(self, port, listen=("127.0.0.1", 0), host="127.0.0.1"):
        self.listener, self.target = socket.create_server(listen), (host, port)
        self.address = "{}:{}".format(*self.listener.getsockname())
        self.word, self.count, self.connections = None, 0, 0
        #: Bytes to replace in the traffic, and their replacement.
        self.replacement = b"", b""
        threading.Thread(target=self.accept, daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def before(self, word, count, fault):
        """Calls `fault` before it passes on the `count`th request with this word."""
        self.word, self.count, self.fault = word.encode(), count, fault

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, client):
        self.connections += 1
        with contextlib.suppress(OSError), client, socket.create_connection(self.target) as server:
            threading.Thread(target=self.copy, args=(server, client), daemon=True).start()
            self.copy(client, server)

    def copy(self, source, destination):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                if self.word and self.word in data:
                    self.count -= 1
                    if self.count == 0:
                        self.fault()
                destination.sendall(data.replace(*self.replacement))
        with contextlib.suppress(OSError):
            destination.shutdown(socket.SHUT_RDWR)
