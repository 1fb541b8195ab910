"""Reads behaviour/table.toml, and leads jobs through the steps of its cells."""

import itertools
import tomllib

from installations import ROOT
from processes import wait_until

TABLE = tomllib.loads((ROOT / "tests/clients/behaviour/table.toml").read_text())


def set_policy(node, queue, cell):
    if "policy" in cell:
        node.ask("QCONF", "SET", queue, *cell["policy"].split())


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
