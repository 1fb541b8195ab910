"""One host name stands for three nodes. Needs root, for a private /etc/hosts."""

import os
import signal

import pytest
from processes import CA, CERT, KEY, start_cluster
from proxy import Proxy
from servers import free_port

IPS = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]


def share_name(app, nodes, cleanup):
    """Makes `localhost`, which the test certificate names, lead to all nodes. Returns it with their common port."""
    port, hosts, settings = free_port(), app.state / "hosts", app.state / "host.conf"
    for ip, node in zip(IPS, nodes, strict=True):
        cleanup.enter_context(Proxy(node.port, (ip, port)))
    hosts.write_text("".join(f"{ip} localhost\n" for ip in IPS))
    settings.write_text("multi on\n")
    app.environment["RESOLV_HOST_CONF"] = str(settings)
    mount = f"mount --bind {hosts} {os.environ.get('DISQUE_UNSTABLE_ROOT', '')}/etc/hosts"
    app.program = ["unshare", "--mount", "sh", "-ec", f'{mount}; exec php "$@"', "sh"]
    return f"localhost:{port}"


@pytest.mark.parametrize("options", [[], ["-ddisable_functions=socket_addrinfo_lookup"]])
def test_new_and_connected_processes_pass_a_frozen_first_node(app, nodes, cleanup, options):
    url = f"disque://{share_name(app, nodes, cleanup)}"
    app.program += options
    app.use(url)
    app.work()
    app.dispatch(["before"])
    app.wait_for(1)
    nodes[0].process.send_signal(signal.SIGSTOP)
    app.dispatch(["connected"])
    app.use(url)
    app.dispatch(["new"])
    app.wait_for(1, "connected")
    app.wait_for(1, "new")


def test_tls_checks_the_name_at_each_address(laravel, cleanup):
    nodes = [start_cluster(cleanup, 1, tls=True)[0] for _ in IPS]
    laravel.use(f"disques://{share_name(laravel, nodes, cleanup)}", f"tls_ca={CA}&tls_cert={CERT}&tls_key={KEY}")
    for node in nodes[:2]:
        node.process.send_signal(signal.SIGSTOP)
    laravel.dispatch(["a"])
    assert nodes[2].ask("QLEN", "default") == 1


def test_a_producer_moves_on_from_nodes_that_answer_but_refuse_the_job(laravel, cleanup):
    nodes = [start_cluster(cleanup, 1)[0] for _ in IPS]
    laravel.use(f"disque://{share_name(laravel, nodes, cleanup)}")
    for node in nodes[:2]:
        node.ask("QCONF", "SET", "default", "replicate", 2)
    laravel.dispatch(["a"])
    assert nodes[2].ask("QLEN", "default") == 1
