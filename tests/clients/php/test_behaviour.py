"""The cells of ../behaviour/table.toml that apply to PHP. Its frameworks have their own attempts, and no results."""

from base64 import b64encode

import pytest
from applications import PhpError, fields, url_of
from behaviour_table import TABLE, encrypted_urls, set_policy
from processes import CA, start_cluster, wait_until
from relay import Relay
from servers import free_port

pytestmark = pytest.mark.short


@pytest.fixture
def node(cleanup):
    """It announces an address at which nothing listens, so that a client stays with its relay."""
    return start_cluster(cleanup, 1, is_hidden=True)[0]


def push(laravel, url, options):
    """Return the ID of a job in the queue q."""
    config = f"['url' => base64_decode('{b64encode(url.encode()).decode()}'), 'ttl' => {options.get('ttl', 'null')}]"
    return laravel.php(f"""
        $queue = (new Disque\\Laravel\\DisqueConnector())->connect({config});
        $queue->setContainer(app());
        return $queue->later({options.get("delay", 0)}, 'job', '', 'q')
    """)


@pytest.mark.parametrize("cell", TABLE["lifetimes"].values(), ids=list(TABLE["lifetimes"]))
def test_lifetimes(cell, laravel, node):
    set_policy(node, "q", cell)
    id = push(laravel, url_of(node), cell.get("options", {}))
    least, most = cell["ttl"]
    assert least <= fields(node.ask("SHOW", id))["ttl"] <= most


def test_a_lost_reply_adds_one_job(laravel, node):
    with Relay(node.port) as relay:
        relay.losses = 1
        push(laravel, f"disque://{relay.address}", {})
    assert (len(relay.adds), node.ask("QLEN", "q")) == (TABLE["lost-replies"]["no-key"]["sendings"], 1)


def test_size_counts_the_jobs_of_all_nodes(laravel, nodes):
    for node in nodes:
        node.ask("ADDJOB", "default", "null", 0, "REPLICATE", 1)
    laravel.use(url_of(nodes[0]))
    wait_until(lambda: laravel.php("return Queue::size()") == 3, "three jobs are counted")


def test_urls(laravel, node):
    node.ask("ACL", "SETUSER", "web", "on", ">a@/,#?:b", "~*", "+@all")
    node.ask("CONFIG", "SET", "requirepass", "secret")
    down = f"127.0.0.1:{free_port()}"

    def answer(url):
        try:
            push(laravel, url.replace("NODE", node.address).replace("DOWN", down), {})
        except PhpError as error:
            assert "secret" not in str(error)
            return "invalid" if str(error).startswith("InvalidArgumentException") else str(error)
        return "added"

    for word, urls in {"added": TABLE["urls"]["accepted"], "invalid": TABLE["urls"]["refused"]}.items():
        assert {url: answer(url) for url in urls} == dict.fromkeys(urls, word)


def test_urls_that_ask_for_tls(laravel):
    laravel.environment["SSL_CERT_FILE"] = CA
    with encrypted_urls() as urls:
        for url in urls:
            assert push(laravel, url, {}).startswith("D-")


@pytest.mark.parametrize("rest", [",DISQUES://other", " rediss://other", "?queue_prefix=a,disques+redis://other"])
def test_a_url_that_asks_for_tls_is_not_taken_for_a_queue(rest, symfony):
    factory = "(new Disque\\Symfony\\DisqueTransportFactory())"
    serializer = "new Symfony\\Component\\Messenger\\Transport\\Serialization\\PhpSerializer()"
    with pytest.raises(PhpError, match="InvalidArgumentException.*disques://"):
        symfony.php(f"{factory}->createTransport('disque://:secret@node/emails{rest}', [], {serializer})")
