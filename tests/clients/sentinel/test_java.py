"""Replays what Jedis 5 and Lettuce 7 send in Sentinel mode, because CI cannot install them."""

import contextlib
import select
import socket

import pytest
from deployment import USERS, ask
from incidents.node import REQUEST_ERRORS
from processes import PATIENCE, wait_until

from resp import ServerError, encode

ASK_FOR_MASTER = "SENTINEL get-master-addr-by-name disque"


class Connection:
    """Speaks RESP2 and RESP3. It reads without a buffer, so that `select` sees whether an event waits."""

    def __init__(self, address, login, ignorable):
        self.address = address
        with socket.create_connection(address, PATIENCE) as stream:
            self.file = stream.makefile("rwb", buffering=0)
        self.greeting = self.call(login)
        for command in ignorable:
            with contextlib.suppress(ServerError):
                self.call(command)

    def call(self, command):
        self.file.write(encode(command.split()))
        return self.receive()

    def receive(self):
        line = self.file.readline().decode()
        if not line:
            raise ConnectionResetError
        kind, rest = line[0], line[1:-2]
        if kind == "-":
            raise ServerError(rest)
        if kind == "%":
            return {self.receive(): self.receive() for _ in range(int(rest))}
        if kind == "*":
            return [self.receive() for _ in range(int(rest))]
        return self.file.readline().decode()[:-2] if kind == "$" else int(rest) if kind == ":" else rest


class Lettuce:
    """Asks only the first sentinel that completes a handshake, and only when it has no connection to the master."""

    def __init__(self, sentinels):
        self.sentinels, self.master = sentinels, None

    def open(self, address):
        metadata = ["CLIENT SETINFO lib-name Lettuce", "CLIENT SETINFO lib-ver 7.0.0", "CLIENT MAINT_NOTIFICATIONS on"]
        connection = Connection(address, "HELLO 3 AUTH mailer right", metadata)
        assert [type(connection.greeting[name]) for name in ("id", "mode", "version", "role")] == [int, str, str, str]
        return connection

    def open_sentinel(self):
        for address in self.sentinels[:-1]:
            with contextlib.suppress(*REQUEST_ERRORS):
                return self.open(address)
        return self.open(self.sentinels[-1])

    def connection(self):
        if not self.master:
            host, port = self.open_sentinel().call(ASK_FOR_MASTER)
            self.master = self.open((host, int(port)))
        return self.master


class Jedis:
    """Asks each sentinel when it subscribes there, and otherwise changes its master only on an event."""

    def __init__(self, sentinels):
        self.listeners, self.master = dict.fromkeys(sentinels), None

    def open(self, address):
        metadata = ["CLIENT SETINFO LIB-NAME jedis", "CLIENT SETINFO LIB-VER 5.2.0"]
        return Connection(address, "AUTH mailer right", metadata)

    def listen(self, address):
        if not self.listeners[address]:
            listener = self.open(address)
            host, port = listener.call(ASK_FOR_MASTER)
            self.address = (host, int(port))
            assert listener.call("SUBSCRIBE +switch-master") == ["subscribe", "+switch-master", 1]
            self.listeners[address] = listener
        while select.select([self.listeners[address].file], [], [], 0)[0]:
            _name, _old_host, _old_port, host, port = self.listeners[address].receive()[2].split(" ")
            self.address = (host, int(port))

    def connection(self):
        for address in self.listeners:
            try:
                self.listen(address)
            except REQUEST_ERRORS:
                self.listeners[address] = None
        if not self.master or self.master.address != self.address:
            self.master = self.open(self.address)
        return self.master


def connect(library, cluster, first):
    return library([(node.host, node.port) for node in [first, *cluster.others(first)]])


def add(client):
    """Returns the ID of a new job, or "" after an error."""
    try:
        return client.connection().call("ADDJOB emails x 2000")
    except OSError:
        client.master = None
    except ServerError:
        pass
    return ""


def wait_until_adds_at(cluster, client, nodes):
    wait_until(lambda: add(client)[2:10] in [cluster.ids[node][:8] for node in nodes], "the client adds a job there")


def names_no_master(node):
    try:
        ask(node, "SENTINEL", "MASTER", "disque")
    except REQUEST_ERRORS as error:
        return str(error).startswith("IDONTKNOW")
    return False


@pytest.mark.parametrize("library", [Jedis, Lettuce])
@pytest.mark.parametrize("fault", ["kill", "drain", "remove", "cut"])
def test_a_connected_client_moves(cluster, library, fault):
    master = cluster.start()
    client = connect(library, cluster, master)
    wait_until_adds_at(cluster, client, [master])
    cluster.hit(master, fault)
    wait_until_adds_at(cluster, client, cluster.others(master))


def test_lettuce_connects_through_a_first_node_that_is_cut_off(cluster):
    master = cluster.start()
    first = cluster.others(master)[0]
    cluster.hit(first, "cut")
    wait_until(lambda: names_no_master(first), "the node knows that it is cut off")
    assert connect(Lettuce, cluster, first).connection().address == (master.host, master.port)


def restart_empty(cluster, node):
    cluster.hit(node, "kill")
    node.erase()
    (node.folder / "users").write_text(USERS)
    node.process.start()


def test_jedis_does_not_stay_on_a_member_that_has_lost_its_directory(cluster):
    master = cluster.start(has_seeds=False)
    client = connect(Jedis, cluster, master)
    wait_until_adds_at(cluster, client, [master])
    restart_empty(cluster, master)

    def add_and_check():
        # Until a member has pinged it, the node names itself, and the client moves to it.
        add(client)
        return names_no_master(master)

    wait_until(add_and_check, "the empty node names no master")
    wait_until_adds_at(cluster, client, cluster.others(master))


def test_lettuce_waits_until_a_first_node_that_has_lost_its_directory_is_added(cluster):
    master = cluster.start(has_seeds=False)
    restart_empty(cluster, master)
    wait_until(lambda: names_no_master(master), "the empty node names no master")
    client = connect(Lettuce, cluster, master)
    with pytest.raises(ServerError, match="^IDONTKNOW"):
        client.connection()
    ask(cluster.others(master)[0], "CLUSTER", "MEET", master.host, master.port)
    wait_until(lambda: add(client), "the client adds a job")
