"""A TCP proxy that can close a connection instead of passing on the reply with a job's ID, or the reply `dead`."""

import contextlib
import select
import socket
import socketserver
import threading


class LossyProxy(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, port):
        super().__init__(("127.0.0.1", 0), _Connection)
        self.target = ("127.0.0.1", port)
        self.url = f"disque://127.0.0.1:{self.server_address[1]}"
        self.loses_next_id = self.loses_next_dead = False
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


class _Connection(socketserver.BaseRequestHandler):
    def handle(self):
        proxy, client = self.server, self.request
        with contextlib.suppress(OSError), socket.create_connection(proxy.target) as node:
            while True:
                source = select.select([client, node], [], [])[0][0]
                if not (data := source.recv(65536)):
                    return
                if source is node and proxy.loses_next_id and (b"+D-" in data or b"\nD-" in data):
                    proxy.loses_next_id = False
                    return
                if source is node and proxy.loses_next_dead and data.endswith(b"$4\r\ndead\r\n"):
                    proxy.loses_next_dead = False
                    return
                (client if source is node else node).sendall(data)
