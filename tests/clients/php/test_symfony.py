"""The Messenger transport."""

import json
import signal

import pytest
from applications import PhpError, fields, guide, url_of
from processes import PATIENCE, wait_until
from proxy import Proxy

short = pytest.mark.short


def dead_letters(node):
    return [fields(job) for job in node.ask("JSCAN", "BUSYLOOP", "QUEUE", "emails.dead", "REPLY", "all")[1]]


@short
def test_the_guides_worker_finishes_its_message_at_sigterm_and_starts_no_other(symfony, node):
    symfony.dispatch(['grüße "x" \\', "b"], "waits: true")
    worker = symfony.start(*guide("php bin/console").split()[1:])
    symfony.wait_for(1)
    assert symfony.php("return $container->get('transport')->getMessageCount()") == 1
    worker.terminate()
    symfony.open_gate()
    assert worker.wait(PATIENCE) == 0
    assert (symfony.names(), len(node.unfinished("emails"))) == (['grüße "x" \\'], 1)


@short
def test_a_delay_is_in_milliseconds(symfony):
    began = symfony.php("""
        $began = microtime(true);
        $bus->dispatch(new Message('late'), [new DelayStamp(1200)]);
        $bus->dispatch(new Message('now'), [new DelayStamp(-5)]);
        return $began
    """)
    symfony.work()
    assert symfony.wait_for(1, "late")[0]["at"] >= began + 1.19
    symfony.wait_for(1, "now")


@short
def test_a_failing_message_is_retried_by_messenger_and_leaves_no_copy(symfony, node):
    symfony.dispatch(["a"], "fails: true")
    worker = symfony.work()
    wait_until(lambda: node.ask("QLEN", "failed"), "the message is in the failure transport")
    symfony.stop(worker)
    assert (symfony.names(), node.unfinished("emails"), dead_letters(node)) == (["a"] * 3, [], [])


@short
@pytest.mark.parametrize("body", ["no JSON", json.dumps({"body": 'O:7:"Missing":0:{}', "headers": {}})])
def test_a_message_that_cannot_be_decoded_becomes_a_dead_letter(symfony, node, body):
    node.ask("ADDJOB", "emails", body, 0)
    symfony.work()
    [letter] = wait_until(lambda: dead_letters(node), "there is a dead letter")
    assert letter["body"] == body.encode()
    assert b"MessageDecodingFailedException" in letter["last-error"]


@short
def test_a_decoding_failure_that_the_serializer_returns_becomes_a_dead_letter(symfony, node):
    """Serializers do that from Symfony 8.1 on."""
    received = symfony.php(rf"""
        $serializer = new class implements Symfony\Component\Messenger\Transport\Serialization\SerializerInterface {{
            public function encode($envelope): array {{ return ['body' => 'x']; }}
            public function decode(array $encoded): Envelope {{
                return new Envelope(new Symfony\Component\Messenger\Exception\MessageDecodingFailedException('gone'));
            }}
        }};
        $url = '{url_of(node)}/emails';
        $transport = (new Disque\Symfony\DisqueTransportFactory())->createTransport($url, [], $serializer);
        $transport->send(new Envelope(new Message('a')));
        return count($transport->get())
    """)
    assert received == 0
    [letter] = dead_letters(node)
    assert b"MessageDecodingFailedException: gone" in letter["last-error"]


@pytest.mark.parametrize("fails", ["false", "true"])
def test_a_worker_outlasts_an_outage_in_which_it_ends_a_message(symfony, node, fails):
    symfony.dispatch(["a"], f"waits: true, fails: {fails}")
    worker = symfony.work()
    symfony.wait_for(1)
    node.kill()
    symfony.open_gate()
    wait_until(lambda: "No disque node confirmed the command" in worker.log.read_text(), "the worker reports it")
    node.start()
    symfony.dispatch(["b"])
    symfony.wait_for(1, "b")


def test_a_message_that_kills_three_workers_becomes_a_dead_letter_and_can_be_redriven(symfony, node):
    symfony.use(url_of(node), "lease=1")
    symfony.dispatch(["a"], "crashes: true")
    for _ in range(3):
        assert symfony.work().wait(PATIENCE) == -signal.SIGKILL
    wait_until(lambda: dead_letters(node), "there is a dead letter")
    node.ask("ENQUEUE", "IN", "emails", "STATE", "dead")
    symfony.work()
    symfony.wait_for(4)


@short
def test_block_for_keeps_a_rate_limit_from_putting_the_worker_to_sleep(symfony, node):
    symfony.use(url_of(node), "block_for=1")
    node.ask("QCONF", "SET", "emails", "rate", "20/s")
    symfony.dispatch(["a"] * 30)
    symfony.work("--sleep=600")
    symfony.wait_for(30)


@short
def test_block_for_on_an_empty_transport_does_not_hold_up_a_later_one(symfony, node):
    symfony.dispatch(["a"] * 30)
    symfony.use(url_of(node), "block_for=1")
    with Proxy(node.port) as proxy:
        proxy.before("TIMEOUT", 1000, None)
        symfony.environment["FAILED_DSN"] = f"{url_of(proxy)}/urgent?block_for=1"
        worker = symfony.start("bin/console", "messenger:consume", "failed", "async", "--limit=30")
        assert (worker.wait(PATIENCE), len(symfony.runs()), 1000 - proxy.count) == (0, 30, 1)
        symfony.dispatch(["b"])
        symfony.start("bin/console", "messenger:consume", "failed", "async")
        wait_until(lambda: len(symfony.runs()) == 31 and node.blocked_clients("urgent"), "the idle worker blocks again")


@short
def test_block_for_does_not_hold_up_a_later_transport_after_a_message_of_its_own(symfony, node):
    symfony.dispatch(["urgent"])
    [[_, _, urgent]] = node.ask("GETJOB", "FROM", "emails")
    symfony.dispatch(["first"], "waits: true")
    symfony.dispatch(["second"])
    with Proxy(node.port) as proxy:
        proxy.before("TIMEOUT", 1000, None)
        symfony.environment["FAILED_DSN"] = f"{url_of(proxy)}/urgent?block_for=1"
        worker = symfony.start("bin/console", "messenger:consume", "failed", "async", "--limit=3")
        symfony.wait_for(1)
        waits = proxy.count
        node.ask("ADDJOB", "urgent", urgent, 0)
        symfony.open_gate()
        assert (worker.wait(PATIENCE), symfony.names(), proxy.count) == (0, ["first", "urgent", "second"], waits)


@short
def test_the_default_queue_lease_and_delivery_limit(symfony, node):
    symfony.environment["MESSENGER_TRANSPORT_DSN"] = url_of(node)
    stamp = r"Symfony\Component\Messenger\Stamp\TransportMessageIdStamp::class"
    job = fields(node.ask("SHOW", symfony.php(f"return $bus->dispatch(new Message('a'))->last({stamp})->getId()")))
    assert (job["queue"], job["retry"], job["max-deliveries"]) == (b"messages", 3600, 3)


@short
def test_a_refusal_is_a_transport_exception_and_an_unknown_option_is_refused(symfony, node):
    node.ask("PAUSE", "emails", "in")
    with pytest.raises(PhpError, match="TransportException: PAUSED"):
        symfony.dispatch(["a"])
    symfony.use(url_of(node), "leese=5")
    with pytest.raises(PhpError, match='Unknown disque option "leese". The options are lease, block_for, ttl'):
        symfony.dispatch(["a"])


@short
def test_a_serializers_headers_arrive_with_the_body(symfony, node):
    encoded = symfony.php(rf"""
        $serializer = new class implements Symfony\Component\Messenger\Transport\Serialization\SerializerInterface {{
            public function encode($envelope): array {{ return ['body' => 'ü/', 'headers' => ['type' => 'a']]; }}
            public function decode(array $encoded): Envelope {{ return new Envelope((object) $encoded); }}
        }};
        $transport = (new Disque\Symfony\DisqueTransportFactory())->createTransport('{url_of(node)}', [], $serializer);
        $transport->send(new Envelope(new Message('a')));
        return $transport->get()[0]->getMessage()
    """)
    assert encoded == {"body": "ü/", "headers": {"type": "a"}}


@pytest.mark.newer
def test_keepalive_renews_the_lease_and_survives_a_refusal(symfony, node):
    symfony.use(url_of(node), "lease=4")
    symfony.dispatch(["a"], "waits: true")
    worker = symfony.work("--keepalive=1")
    wait_until(lambda: node.renewals() > 5, "the first lease is over")
    assert fields(node.ask("QSTAT", "emails"))["timed-out"] == 0
    node.ask("ACL", "SETUSER", "default", "-working")
    wait_until(lambda: "NOPERM" in worker.log.read_text(), "a renewal is refused")
    symfony.open_gate()
    symfony.stop(worker)
    assert (symfony.names(), node.unfinished("emails")) == (["a"], [])


def test_sigterm_ends_a_long_block_for(symfony, node):
    symfony.use(url_of(node), "block_for=600")
    worker = symfony.work()
    wait_until(lambda: node.blocked_clients("emails"), "the worker blocks")
    symfony.stop(worker)
