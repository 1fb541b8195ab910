"""A TCP relay in front of one node, which records the commands, and can change the traffic or lose a reply."""

import contextlib
import re
import socket
import threading


class Relay:
    def __init__(self, port):
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        #: All that clients have sent.
        self.sent = bytearray()
        #: The bytes of each ADDJOB.
        self.adds = []
        #: So many further replies to ADDJOB are lost with their connection.
        self.losses = 0
        #: Patterns to replace in both directions.
        self.replacements = {}
        threading.Thread(target=self._accept, args=(port,), daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self, port):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._relay, args=(self._listener.accept()[0], port), daemon=True).start()

    def _relay(self, client, port):
        is_lost = threading.Event()
        with contextlib.suppress(OSError), client, socket.create_connection(("127.0.0.1", port)) as server:
            threading.Thread(target=self._forward, args=(client, server, is_lost), daemon=True).start()
            while (reply := server.recv(65536)) and not is_lost.is_set():
                client.sendall(self._replace(reply))
            client.shutdown(socket.SHUT_RDWR)

    def _forward(self, client, server, is_lost):
        with contextlib.suppress(OSError):
            while request := client.recv(65536):
                self.sent += request
                if b"ADDJOB" in request:
                    self.adds.append(request)
                    if self.losses:
                        self.losses -= 1
                        is_lost.set()
                server.sendall(self._replace(request))
            server.shutdown(socket.SHUT_WR)

    def _replace(self, data):
        for pattern, replacement in self.replacements.items():
            data = re.sub(pattern, replacement, data)
        return data
