"""Reads behaviour/table.toml, and leads jobs through the steps of its cells."""

import contextlib
import itertools
import tomllib

from installations import ROOT
from processes import CERTIFICATES, start_cluster, wait_until
from relay import Relay
from servers import free_port

TABLE = tomllib.loads((ROOT / "tests/clients/behaviour/table.toml").read_text())


def set_policy(node, queue, cell):
    if "policy" in cell:
        node.ask("QCONF", "SET", queue, *cell["policy"].split())


@contextlib.contextmanager
def encrypted_urls():
    """Yield the URLs that ask for TLS. They lead to a TLS port, through a relay that must not see the password."""
    port, down = free_port(), f"127.0.0.1:{free_port()}"
    options = ["--tls-port", str(port), "--tls-auth-clients", "no", "--cluster-announce-tls-port", str(free_port())]
    options += ["--tls-cert-file", CERTIFICATES / "server.crt", "--tls-key-file", CERTIFICATES / "server.key"]
    with contextlib.ExitStack() as stack:
        start_cluster(stack, 1, options=options)[0].ask("CONFIG", "SET", "requirepass", "secret")
        relay = stack.enter_context(Relay(port))
        try:
            yield [url.replace("NODE", relay.address).replace("DOWN", down) for url in TABLE["urls"]["encrypted"]]
        finally:
            assert b"secret" not in relay.sent


def follow(nodes, queue, id, steps):
    """Lead a job through its steps, with a worker at another node each time."""
    node, places = nodes[0], itertools.islice(itertools.cycle(nodes), 1, None)
    for step in steps:
        if step == "fetch":
            id = (node := next(places)).ask("GETJOB", "FROM", queue)[0][1].decode()
        elif step == "checkpoint":
            node.ask("ACKJOB", id, "THEN", "ADDJOB", queue, '{"value":null}', 0, "KEEP", 600)
        elif step in ("redrive", "discard"):
            words = ["ENQUEUE" if step == "redrive" else "CANCEL", "IN", queue, "STATE", "dead"]
            wait_until(lambda node=node, words=words: node.ask(*words), "there is a dead letter")
        else:
            node.ask(*step.replace("@", queue).replace("$", id).split())


def live(nodes, queue, cell):
    """Add the job of a cell, and lead it through its steps. Return its first ID."""
    options = cell.get("options", "")
    if "$" in options:
        options = options.replace("$", nodes[0].ask("ADDJOB", "members", "null", 0).decode())
    options = "" if options == "KEEP 0" else f"KEEP 600 {options}"
    id = nodes[0].ask("ADDJOB", queue, '{"value":null}', 0, *options.split()).decode()
    follow(nodes, queue, id, cell.get("steps", ()))
    return id
