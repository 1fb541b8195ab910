"""Upgrades clusters whose clients must log in, and that have no cluster secret, by the steps of the changelog."""

import contextlib
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from servers import Node, join, wait_for, wait_until_whole

from resp import Client, ServerError

SECRET = "0123456789abcdef"
OPERATOR = "user operator on >secret ~* +@all\n"


class Login(NamedTuple):
    """A way to require a login. Its options name the file `file`."""

    options: list[str]
    file: str
    user: str
    #: What an operator runs at each node once the cluster exists.
    commands: tuple[str, ...] = ()


LOGINS = {
    "requirepass": Login(["--requirepass", "secret"], "", "default"),
    "requirepass-file": Login(["--requirepass-file", "file"], "secret\n", "default"),
    "an aclfile": Login(["--aclfile", "file"], OPERATOR + "user default off\n", "operator"),
    "an aclfile without default": Login(["--aclfile", "file"], OPERATOR, "operator"),
    "ACL SETUSER": Login(
        [],
        "",
        "operator",
        ("ACL SETUSER operator on >secret ~* +@all", "AUTH operator secret", "ACL SETUSER default off"),
    ),
}


def check_logins(earlier: str, this: str) -> None:
    for name, login in LOGINS.items():
        for remedy in (["--cluster-secret", SECRET], ["--cluster-auth", "off"]):
            with cluster(earlier, login) as nodes:
                upgrade(nodes, earlier, this, remedy)
                downgrade(nodes, earlier)
            print(f"ok: with {name}, a member refuses to start, upgrades with {remedy[0]}, and goes back", flush=True)


@contextlib.contextmanager
def cluster(programs: str, login: Login) -> Iterator[list[Node]]:
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        nodes = []
        for number in range(3):
            file = Path(folder, f"file-{number}")
            file.write_text(login.file)
            options = [str(file) if word == "file" else word for word in (*login.options, "--appendonly", "yes")]
            nodes.append(Node(f"{folder}/{number}", programs, options, (login.user, "secret")))
            stack.callback(nodes[-1].kill)
        join(nodes)
        for node in nodes:
            for command in (*login.commands, "CLUSTER SAVECONFIG"):
                node.call(*command.split())
        yield nodes


def upgrade(nodes: list[Node], earlier: str, this: str, remedy: list[str]) -> None:
    added = add_jobs(nodes, "before")
    nodes[0].kill()
    command = [f"{this}/disque-server", *nodes[0].arguments]
    refusal = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert refusal.returncode == 1, refusal
    assert "cluster-secret" in refusal.stderr, refusal
    nodes[0].start(earlier)
    if SECRET in remedy:
        add_secret(nodes)
    for node in nodes:
        wait_until_whole(nodes)
        node.kill()
        node.arguments += remedy
        node.start(this)
        wait_until_whole(nodes)
        added |= add_jobs(nodes, f"after {node.port}")
    while added:
        bodies = nodes[0].take("kept", 100, 30_000)
        assert bodies, f"these jobs are missing: {added}"
        added -= set(bodies)


def downgrade(nodes: list[Node], earlier: str) -> None:
    """Return one node to the earlier version, which must not take that for an edit that opens the default user."""
    nodes[0].kill()
    nodes[0].start(earlier)
    wait_until_whole(nodes)
    for node in nodes:
        assert reply_without_login(node).startswith("NOAUTH")


def reply_without_login(node: Node) -> str:
    with contextlib.closing(Client(node.port)) as client:
        try:
            return str(client.call("QLEN", "q"))
        except ServerError as error:
            return str(error)


def add_secret(nodes: list[Node]) -> None:
    for node in nodes:
        node.call("CONFIG", "SET", "cluster-auth", "optional", "cluster-secret", SECRET)
    wait_for(lambda: all(b"cluster_links_sealed:4\r" in node.call("INFO", "cluster") for node in nodes))
    for node in nodes:
        node.call("CONFIG", "SET", "cluster-auth", "required")


def add_jobs(nodes: list[Node], label: str) -> set[bytes]:
    """Add a job with one replica and one with three at each node, and return their bodies."""
    bodies = set()
    for node in nodes:
        for replicas in (1, 3):
            body = f"{label} {node.port} {replicas}"
            node.call("ADDJOB", "kept", body, 5000, "REPLICATE", replicas)
            bodies.add(body.encode())
    return bodies
