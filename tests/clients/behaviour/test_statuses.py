"""Checks the statuses of table.toml in a cluster, and the other answers that need several nodes."""

import re
import signal
import time

import pytest
from balancer import Balancer
from behaviour_table import TABLE, live
from processes import PATIENCE, start_cluster, wait_until

STATUSES = TABLE["statuses"]


def assert_settles(observe, expected):
    deadline = time.monotonic() + PATIENCE
    while (seen := observe()) != expected and time.monotonic() < deadline:
        time.sleep(0.05)
    assert seen == expected


def show_calls(nodes):
    counts = (re.search(rb"cmdstat_show:calls=(\d+)", node.ask("INFO", "commandstats")) for node in nodes)
    return sum(int(count[1]) for count in counts if count)


def check_cell(ask, url, name, id):
    """Each call has a new client, which the balancer leads to another node."""
    cell = STATUSES[name]
    status = [*cell["status"], None][:3]
    assert_settles(lambda: (name, [ask(url, "status", name, id=id) for _ in range(5)]), (name, [status] * 5))
    if "result" in cell:
        assert ask(url, "result", name, id=id) == cell["result"], name
    assert ask(url, "cancel", name, id=id) is cell.get("cancel", "result" not in cell), name
    if "result" not in cell:
        after = ["unknown" if cell.get("options") == "KEEP 0" else "cancelled", 0, None]
        assert_settles(lambda: (name, ask(url, "status", name, id=id)), (name, after))


def test_the_table_behind_a_load_balancer(ask, cleanup):
    nodes = start_cluster(cleanup, 5, is_hidden=True)
    url = cleanup.enter_context(Balancer([node.port for node in nodes])).address
    for name, id in {name: live(nodes, name, cell) for name, cell in STATUSES.items()}.items():
        if "result" in STATUSES[name]:  # A node that has yet to learn of the end would report a cancellation.
            wait_until(lambda q=name, id=id: all(id.encode() not in each.unfinished(q) for each in nodes), "all know")
        # The handles of the packages have the URL-safe spelling.
        check_cell(ask, url, name, id[:11] + id[11:35].replace("+", "-").replace("/", "_") + id[35:])
    id, before = live(nodes, "q", STATUSES["redriven-twice"]), show_calls(nodes)
    assert (ask(url, "status", "q", id=id)[0], show_calls(nodes) - before) == ("running", 1)


def test_a_silent_holder_fails_no_call_at_another_node(ask, cleanup):
    holder, *others = nodes = start_cluster(cleanup, 3, is_hidden=True)
    url = cleanup.enter_context(Balancer([node.port for node in others])).address
    id = holder.ask("ADDJOB", "q", "null", 0, "REPLICATE", 1, "KEEP", 600).decode()
    holder.process.send_signal(signal.SIGSTOP)
    status = ["unknown", 0, None]
    assert [ask(url, method, "q", id=id) for method in ("status", "status", "cancel")] == [status, status, False]
    holder.process.send_signal(signal.SIGCONT)
    wait_until(lambda: all(node.sees(2) for node in nodes), "the node is back")
    assert_settles(lambda: ask(url, "cancel", "q", id=id), True)


@pytest.mark.parametrize("rules", ["~* +@all -show", "%W~q +@all"])
def test_a_user_who_may_not_see_the_job_is_told_so(rules, ask, cleanup):
    [node] = start_cluster(cleanup, 1)
    node.ask("ACL", "SETUSER", "web", "on", ">secret", *rules.split())
    assert ask(f"disque://web:secret@{node.address}", "status", "q", id=live([node], "q", {})) == "denied"


def test_length_counts_the_jobs_of_all_nodes(language, ask, cleanup):
    nodes = start_cluster(cleanup, 3)
    for node in nodes:
        node.ask("ADDJOB", "q", "null", 0, "REPLICATE", 1)
    assert_settles(lambda: ask(nodes[0].url, "length", "q"), "unsupported" if language in ("go", "java") else 3)
