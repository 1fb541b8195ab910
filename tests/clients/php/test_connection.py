"""URLs, credentials, TLS, errors and the choice of a node, which both frameworks share."""

import contextlib
import os
import re
import signal
import socket
import threading
from urllib.parse import quote

import pytest
from applications import PhpError, fields, url_of
from processes import CA, CERT, CERTIFICATES, KEY, PATIENCE, start_cluster, wait_until
from proxy import Proxy
from relay import Relay
from servers import free_port

PUSH = "return Queue::pushRaw('x')"


def push(laravel, url, **options):
    """Adds a job through a new connection with this configuration."""
    pairs = "".join(f"'{name}' => '{value}', " for name, value in {"url": url, **options}.items())
    return laravel.php(f"""
        config(['queue.connections.' . ($name = uniqid()) => ['driver' => 'disque', {pairs}]]);
        return Queue::connection($name)->pushRaw('x')
    """)


def error_of(laravel, url, **options):
    with pytest.raises(PhpError) as raised:
        push(laravel, url, **options)
    return str(raised.value)


def has_created(node, job):
    return node.ask("CLUSTER", "MYID").decode().startswith(job[2:10])


def freeze(node):
    node.process.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, node.process.pid, os.WSTOPPED)


def test_a_wrong_url_or_option_is_explained_without_the_password(laravel, node):
    login = f"disque://:sekret@{node.address}"
    for url, text in {
        "": "needs a url",
        f"http://:sekret@{node.address}": "must start with disque://",
        "disque://user:sekret": "a port from 1 to 65535",
        "disque://:sekret@": "needs a host",
        "disque://:sekret@127.0.0.1:70000": "a port from 1 to 65535",
        f"{login},": "needs a host",
        f"{login}/emails": "not a path",
        f"{login}?sekret=1": "Unknown disque option. The options are retry_after, ttl",
        f"{login}?retry_afer=1": 'Unknown disque option "retry_afer".',
        f"{node.address}?password=a&sekret=b": 'Unknown disque option "password".',
        "disque://user:123?sekret": "Unknown disque option. The",
        "disque://user:123?sekret==": "Unknown disque option. The",
        f"disque://user:1?sekret=a,redis://b@{node.address}": "Unknown disque option. The",
        "disque://user:a?sekret=b": "a port from 1 to 65535",
        f"{login}?queue_prefix=a*": "prefix needs a text without *",
        f"{login}?queue_prefix[]=a": "prefix needs a text without *",
        f"{login}?deadline=0": "deadline needs a number of seconds, at least 0.1",
        f"{login}?retry_after=0": "retry_after needs a number of seconds, at least 1",
        f"{login}?ttl=soon": "ttl needs a number of seconds",
        f"{login}?probe_timeout=-1": "probe_timeout needs a number of seconds",
        f"{login}?tls_ca=/sekret": "tls_ca must be the path of a readable file",
        f"{login}?tls_key={KEY}": "tls_key needs tls_cert",
    }.items():
        error = error_of(laravel, url)
        assert error.startswith("InvalidArgumentException") and text in error and "sekret" not in error


def test_a_request_for_tls_that_is_not_understood_is_refused(laravel, node):
    login = f"disque://:sekret@{node.address}"
    for url, options in [
        (f"{login}?ssl=true", {}),
        (f"{login}?tls_ca=/etc/openssl@{node.address}", {}),
        (f"disque://{node.address} disques://:sekret@{node.address}", {}),
        (login, {"ssl": "1"}),
        (login, {"tls": "1"}),
        (login, {"tls_cafile": "ca.crt"}),
        (login, {"scheme": "tls"}),
    ]:
        error = error_of(laravel, url, **options)
        assert error.startswith("InvalidArgumentException") and "disques://" in error and "sekret" not in error
    assert has_created(node, push(laravel, node.address, ssl="", scheme="tcp"))


def test_no_trace_or_dump_has_the_password(laravel, node):
    for url in [f"disque://:sekret@{node.address}", "disque://:sekret@node:x"]:
        dump = laravel.php(f"""
            ini_set('zend.exception_ignore_args', '0');
            try {{
                $queue = (new Disque\\Laravel\\DisqueConnector())->connect(['url' => '{url}', 'deadline' => 0.1]);
                $queue->pushRaw('x');
            }} catch (Throwable $error) {{
                $isOurs = fn ($frame) => str_starts_with($frame['class'] ?? '', 'Disque');
                $arguments = array_column(array_filter($error->getTrace(), $isOurs), 'args');
                return print_r([$arguments, $queue ?? null], true);
            }}
        """)
        assert "sekret" not in dump


def test_the_urls_of_the_other_packages_work(laravel, node):
    closed = f"127.0.0.1:{free_port()}"
    for url in [
        node.address,
        f"disque://localhost:{node.port}/",
        f"redis://:@{node.address}",
        f"disque://[::1]:{free_port()}, {node.address}",
        f"disque://{closed},disque://{node.address}",
        f"disque://{closed};disque://{node.address}",
    ]:
        assert has_created(node, push(laravel, url, tls_ca="", block_for=5))
    job = fields(node.ask("SHOW", push(laravel, f"{node.address}?retry_after=7", retry_after=8, ttl=6000)))
    assert (job["retry"], round(job["ttl"], -3)) == (7, 6000)


def test_passwords(laravel, node):
    password = "p@ss:/w?rd,%"
    node.ask("CONFIG", "SET", "requirepass", password)
    for login in (":", "default:", ""):
        push(laravel, url_of(node, login=f"{login}{quote(password, safe='')}@"))
    push(laravel, url_of(node, login=f":{password}@"))
    assert error_of(laravel, url_of(node)).startswith(r"Disque\Refused: NOAUTH Authentication required. Put the login")
    assert error_of(laravel, url_of(node, login=":wrong@")) == r"Disque\Refused: ERR invalid password"
    assert error_of(laravel, url_of(node, login="nobody:wrong@")).startswith(r"Disque\Refused: WRONGPASS")


def test_a_user_needs_only_the_permissions_that_the_guide_names(laravel, node):
    rules = ["+@produce", "+@connection", "+@consume", "+qstat", "+qpurge"]
    node.ask("ACL", "SETUSER", "app", "on", ">right", "~default", *rules)
    laravel.use(url_of(node, login="app:right@"))
    laravel.dispatch(["a"], "failures: 1, tries: 2, timeout: 600")
    worker = laravel.work()
    laravel.wait_for(2)
    assert laravel.finish(worker) == ["a", "a"]
    assert "NOPERM" not in worker.log.read_text()
    assert laravel.php("Job::dispatch('b'); return Queue::clear('default')") == 1
    with pytest.raises(PhpError, match="Refused: NOPERM"):
        laravel.php("Queue::pushRaw('x', 'other')")


def test_tls_with_a_client_certificate(laravel, cleanup):
    [node] = start_cluster(cleanup, 1, tls=True)
    laravel.use(f"{node.url}?tls_ca={CA}&tls_cert={CERT}&tls_key={KEY}")
    laravel.dispatch(["a"])
    assert laravel.finish(laravel.work()) == ["a"]
    push(laravel, url_of(node), tls_ca=CA, tls_cert=CERT, tls_key=KEY)


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ({"tls_ca": CERTIFICATES / "dns-authority.crt", "tls_cert": CERT, "tls_key": KEY}, "certificate verify failed"),
        ({"tls_ca": CA}, "certificate required"),
        ({}, "speaks TLS.*disques://"),
    ],
)
def test_a_tls_failure_is_named(laravel, cleanup, options, cause):
    [node] = start_cluster(cleanup, 1, tls=True)
    assert re.search(cause, error_of(laravel, url_of(node), **options))


def test_a_full_node_refuses_jobs_and_still_delivers_them(laravel, node):
    laravel.dispatch(["a"])
    node.ask("CONFIG", "SET", "maxmemory", 1)
    with pytest.raises(PhpError, match="Refused: OOM"):
        laravel.dispatch(["b"])
    laravel.work()
    laravel.wait_for(1, "a")


def test_an_unreachable_cluster_is_reported_with_the_cause_at_each_node(laravel, node):
    closed = f"127.0.0.1:{free_port()}"
    laravel.use(f"disque://{closed},{node.address}")
    freeze(node)
    with pytest.raises(PhpError) as raised:
        laravel.php(PUSH)
    causes = rf"Unavailable: .*{closed}: .*Connection refused.*; {node.address}: no reply in time$"
    assert re.search(causes, str(raised.value))
    node.process.send_signal(signal.SIGCONT)
    laravel.php(PUSH)


@pytest.mark.short
@pytest.mark.parametrize(("version", "count"), [("0.13.0", 1), ("0.14.0", 0)])
def test_an_older_server_gets_one_warning_and_the_jobs(laravel, node, cleanup, version, count):
    proxy = cleanup.enter_context(Proxy(node.port))
    own = fields(node.ask("HELLO", 2))["version"]
    proxy.replacement = b"$%d\r\n%s\r\n" % (len(own), own), b"$6\r\n%s\r\n" % version.encode()
    for _ in range(2):
        push(laravel, url_of(proxy))
    warning = f"the server at {proxy.address} runs version {version}, but this package needs 0.14.0 or later; upgrade"
    assert (laravel.producer.log.read_text().count(warning), node.ask("QLEN", "default")) == (count, 2)


def test_a_job_whose_reply_is_lost_is_added_once(laravel, node):
    with Relay(node.port) as relay:
        relay.losses = 2
        job = push(laravel, url_of(relay))
    assert node.unfinished("default") == [job.encode()]
    # Only with this option would a node of a cluster ask the others for the key.
    assert [b"WITHSTATE" in add for add in relay.adds] == [False, True, True]


def test_the_error_says_when_a_job_may_have_been_added(laravel, node):
    with Relay(node.port) as relay:
        relay.losses = 1000
        assert error_of(laravel, url_of(relay)).endswith("the job may have been added.")
    assert node.ask("QLEN", "default") == 1


def test_a_job_without_replicas_is_reported_and_withdrawn(laravel, nodes):
    laravel.use(url_of(*nodes))
    for node in nodes[1:]:
        freeze(node)
    with pytest.raises(PhpError, match="Unavailable: .*NOREPL") as raised:
        laravel.dispatch(["a"])
    for node in nodes[1:]:
        node.process.send_signal(signal.SIGCONT)
    wait_until(lambda: all(node.sees(2) for node in nodes), "the cluster is whole")
    laravel.work()
    laravel.dispatch(["b"])
    wait_until(lambda: not any(node.unfinished("default") for node in nodes), "no job is left")
    assert laravel.names() == ["b"] or "may have been added" in str(raised.value)


def test_a_new_process_takes_the_first_node_that_is_neither_drained_nor_frozen(laravel, nodes):
    assert has_created(nodes[0], push(laravel, url_of(*nodes), probe_timeout=5))
    nodes[0].ask("CLUSTER", "LEAVING", "yes")
    assert has_created(nodes[1], push(laravel, url_of(*nodes), probe_timeout=5))
    nodes[0].ask("CLUSTER", "LEAVING", "no")
    freeze(nodes[0])
    assert push(laravel, url_of(*nodes))


def test_a_worker_uses_the_last_node_although_it_names_no_master(laravel, nodes):
    laravel.use(url_of(nodes[0]))
    laravel.dispatch(["a"] * 3)
    laravel.use(url_of(*nodes[::-1]))
    for node in nodes[1:]:
        freeze(node)
    wait_until(lambda: b"s_down" in b"".join(nodes[0].ask("SENTINEL", "MASTERS")[0]), "the node names no master")
    laravel.work()
    laravel.wait_for(3)


def test_a_node_may_close_its_connections(laravel, node):
    worker = laravel.work()
    laravel.dispatch(["a"])
    laravel.wait_for(1)
    wait_until(lambda: node.blocked_clients("default"), "the worker blocks")
    assert node.ask("CLIENT", "KILL", "TYPE", "normal") >= 2
    assert (laravel.finish(worker), laravel.failures()) == (["a"], [])
    assert "Disque" not in worker.log.read_text()


def test_a_worker_reports_a_long_outage_and_works_again_after_it(laravel, node):
    worker = laravel.work()
    wait_until(lambda: node.blocked_clients("default"), "the worker blocks")
    freeze(node)
    wait_until(lambda: "No disque node confirmed the command" in worker.log.read_text(), "the worker reports it")
    node.process.send_signal(signal.SIGCONT)
    laravel.finish(worker)


def test_a_forked_child_opens_its_own_connection(laravel, node):
    ids = laravel.php("""
        Queue::pushRaw('x');
        $child = pcntl_fork();
        $ids = array_map(fn () => Queue::pushRaw('x', $child ? 'parent' : 'child'), range(1, 200));
        $child ? pcntl_waitpid($child, $status) : exit();
        return $ids
    """)
    assert sorted(ids) == sorted(job.decode() for job in node.unfinished("parent"))
    assert node.ask("QLEN", "child") == 200


def test_a_signal_handler_may_send_a_command_in_the_middle_of_another(laravel, node):
    laravel.php("""
        Queue::pushRaw('x', 'loads the classes');
        pcntl_async_signals(true);
        $sizes = [Queue::size('other')];
        pcntl_signal(SIGUSR1, function () use (&$sizes) { $sizes[] = Queue::size('other'); })
    """)
    done = threading.Event()

    def interrupt():
        while not done.wait(0.002):
            laravel.producer.send_signal(signal.SIGUSR1)

    threading.Thread(target=interrupt, daemon=True).start()
    try:
        ids, sizes = laravel.php("""
            for ($ids = []; count($sizes) < 300;) $ids[] = Queue::pushRaw('x');
            pcntl_signal(SIGUSR1, SIG_IGN);
            return [$ids, $sizes]
        """)
    finally:
        done.set()
    assert (set(sizes), sorted(ids)) == ({0}, sorted(job.decode() for job in node.unfinished("default")))


def test_a_prefix_keeps_applications_apart(app, node):
    app.dispatch(["other"])
    app.use(url_of(node), "queue_prefix=shop.")
    app.dispatch(["own"])
    assert node.ask("QLEN", f"shop.{app.queue}") == 1
    worker = app.work()
    app.wait_for(1)
    app.stop(worker)
    assert (app.names(), node.ask("QLEN", app.queue)) == (["own"], 1)


def test_a_worker_keeps_its_name_when_it_reconnects(app, node):
    worker = app.work()

    def names():
        return re.findall(rf"name=(\S+:{worker.pid}) ", node.ask("CLIENT", "LIST").decode())

    first = wait_until(names, "the worker has a name")
    node.ask("CLIENT", "KILL", "TYPE", "normal")
    assert wait_until(names, "the worker is back") == first


def close_connections(cleanup):
    """Returns the URL of a server that closes each connection, and the growing list of its clients."""
    listener, clients = cleanup.enter_context(socket.create_server(("127.0.0.1", 0))), []
    cleanup.callback(listener.shutdown, socket.SHUT_RDWR)

    def serve():
        with contextlib.suppress(OSError):
            while True:
                with listener.accept()[0] as client:
                    clients.append(client)

    threading.Thread(target=serve, daemon=True).start()
    return f"disque://127.0.0.1:{listener.getsockname()[1]}", clients


def test_a_short_deadline_leaves_no_time_for_a_pause(app, cleanup):
    url, clients = close_connections(cleanup)
    app.use(url, "deadline=0.39")
    with pytest.raises(PhpError, match="No disque node confirmed"):
        app.dispatch(["a"])
    assert len(clients) <= 2


@pytest.mark.newer
def test_the_failover_driver_uses_disque_again_after_an_outage(laravel, node):
    laravel.use(url_of(node), "deadline=1")
    laravel.php("""config(['queue.default' => 'both', 'queue.connections.sync' => ['driver' => 'sync'],
        'queue.connections.both' => ['driver' => 'failover', 'connections' => ['disque', 'sync']]])""")
    freeze(node)
    laravel.dispatch(["a"])
    node.process.send_signal(signal.SIGCONT)
    laravel.dispatch(["b"])
    assert (laravel.names(), node.ask("QLEN", "default")) == (["a"], 1)


def test_sigterm_ends_a_workers_wait_for_the_cluster(app, cleanup):
    url, clients = close_connections(cleanup)
    app.use(url, "deadline=600")
    worker = app.work()
    wait_until(lambda: clients, "the worker tries to connect")
    app.stop(worker)


def test_a_stopping_worker_waits_for_the_cluster_to_end_its_last_job(app, node, cleanup):
    proxy = cleanup.enter_context(Proxy(node.port))
    app.use(url_of(proxy))
    app.dispatch(["a"], "waits: true")
    worker = app.work()
    app.wait_for(1)
    # The worker pauses for 0.2 s between its attempts, so these outlast a producer's deadline.
    outage = iter(range(35))

    def disconnect():
        if next(outage, None) is not None:
            proxy.before("ACKJOB", 1, disconnect)
            raise OSError

    proxy.before("ACKJOB", 1, disconnect)
    worker.terminate()
    app.open_gate()
    assert (worker.wait(PATIENCE), node.unfinished(app.queue)) == (0, [])
