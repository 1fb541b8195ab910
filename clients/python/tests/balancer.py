"""A TCP load balancer, in front of nodes that announce a port on which nobody listens."""

import contextlib
import itertools
import socket
import threading


def hidden(port, dead_port):
    """Options for a node that other nodes can reach, but not clients that believe its HELLO."""
    announced = {"ip": "127.0.0.1", "port": dead_port, "bus-port": port + 10_000}
    return [word for name, value in announced.items() for word in (f"--cluster-announce-{name}", str(value))]


class Balancer:
    """Gives each connection to the next of `ports` that accepts it."""

    def __init__(self, ports):
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        threading.Thread(target=self._accept, args=(ports,), daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self, ports):
        turns = itertools.cycle(ports)
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                for port in itertools.islice(turns, len(ports)):
                    with contextlib.suppress(OSError):
                        server = socket.create_connection(("127.0.0.1", port))
                        threading.Thread(target=_connect, args=(client, server), daemon=True).start()
                        break
                else:
                    client.close()


def _connect(client, server):
    with client, server:
        requests = threading.Thread(target=_copy, args=(client, server, socket.SHUT_WR), daemon=True)
        requests.start()
        _copy(server, client, socket.SHUT_RDWR)
        requests.join()


def _copy(source, target, ending):
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(65536):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(ending)
