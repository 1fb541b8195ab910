"""Checks the cells of table.toml about batches, and that each package can repeat, watch and cancel one."""

import signal

import pytest
from behaviour_table import TABLE, follow, live
from processes import start_cluster, wait_until
from relay import Relay


def add_callback(node, members):
    return node.ask("ADDJOB", "report", "x" * 100_000, 0, "KEEP", 600, "AFTER", len(members), *members).decode()


def test_progress_and_cancellation(ask, cleanup):
    nodes = start_cluster(cleanup, 3)
    cells, url = TABLE["members"], nodes[1].url
    callback = add_callback(nodes[0], [live(nodes, name, cell) for name, cell in cells.items()])
    counts = [sum(cell["counts"] == state for cell in cells.values()) for state in ("open", "succeeded", "failed")]
    wait_until(lambda: ask(url, "progress", "report", id=callback) == [len(cells), *counts, False], "the counts agree")
    nodes[2].process.send_signal(signal.SIGSTOP)
    assert ask(url, "progress", "report", id=callback) == [len(cells), *counts, True]
    nodes[2].process.send_signal(signal.SIGCONT)
    wait_until(lambda: not ask(url, "progress", "report", id=callback)[-1], "the node is back")
    assert ask(url, "cancel_batch", "report", id=callback) is True
    wait_until(
        lambda: not any(node.unfinished(queue) for node in nodes for queue in [*cells, "report"]), "all have ended"
    )
    final = [len(cells), 0, *counts[1:], False]
    wait_until(lambda: ask(url, "progress", "report", id=callback) == final, "the outcome has the final counts")


def test_a_status_has_neither_the_body_nor_the_members(ask, cleanup):
    [node] = start_cluster(cleanup, 1)
    callback = add_callback(node, node.ask("ADDJOBS", "members", 0, "BODIES", *["null"] * 1000))

    def sent():
        return int(node.ask("INFO", "stats").partition(b"total_net_output_bytes:")[2].split()[0])

    before = sent()
    assert ask(node.url, "status", "report", id=callback)[0] == "delayed"
    assert sent() - before < 20_000


@pytest.mark.parametrize("losses", [0, 1])
def test_a_batch_with_keys_adds_only_what_is_missing(losses, ask, cleanup):
    [node] = start_cluster(cleanup, 1, is_hidden=True)
    first = ask(node.url, "enqueue_many", "q", keys=["a", "b"])
    follow([node], "q", None, ["fetch", "ACKJOB $"])
    with Relay(node.port) as relay:
        relay.losses = losses
        again = ask(relay.address, "enqueue_many", "q", keys=["a", "b", "c"])
    assert (again[:2], len(set(again)), node.ask("QLEN", "q"), len(relay.adds)) == (first, 3, 2, 1 + losses)


def test_a_callback_waits_for_every_part_of_a_member(ask, cleanup):
    [node] = start_cluster(cleanup, 1)
    answer = ask(node.url, "enqueue", "report", id=live([node], "parts", {}))
    for _ in range(2):
        follow([node], "parts", None, ["fetch", "checkpoint"])
        assert node.ask("GETJOB", "TIMEOUT", 100, "FROM", "report") is None
    follow([node], "parts", None, ["fetch", "ACKJOB $"])
    assert node.ask("GETJOB", "FROM", "report")[0][1].decode() == answer["id"]
