"""The class Disque\\Limits."""

import re

import pytest
from applications import PhpError, guide, url_of
from relay import Relay

pytestmark = pytest.mark.short

HOUR, DAY = 3600, 86_400


def connect(laravel, address):
    laravel.php(f"$limits = new Disque\\Limits('disque://{address}?retry_after=90')")


def calls(node):
    return int(re.search(rb"cmdstat_limit:calls=(\d+)", node.ask("INFO", "commandstats"))[1])


def test_take_returns_the_wait_or_refuses_until_a_refund(laravel, node):
    node.ask("QCONF", "SET", "llm", "cost-rate", "1000/d")
    laravel.php(guide("$limits").replace("disque://localhost:7711", url_of(node)))
    refused = "try { $limits->take('llm/acme', within: 0.5); } catch (Disque\\Refused $e) { return $e->retryAfter(); }"
    assert HOUR < laravel.php(refused) < DAY
    assert HOUR < laravel.php(f"return $limits->take('llm/acme', within: {DAY})") < DAY
    assert laravel.php("$limits->charge('llm/acme', -700); return $limits->take('llm/acme')") == 0
    with pytest.raises(PhpError, match="InvalidArgumentException"):
        laravel.php("$limits->take('llm/acme', within: -1)")


def test_a_limit_shows_its_values_and_its_queues(laravel, node):
    node.ask("QCONF", "SET", "api", "rate", "5/30s", "in-flight", 4, "burst", "60500ms", "weight", 3)
    node.ask("QCONF", "SET", "embed", "limit", "api")
    node.ask("ADDJOB", "embed", "x", 0, "COST", 7)
    node.ask("GETJOB", "FROM", "embed")
    connect(laravel, node.address)
    limit = laravel.php("return $limits->get('api')")
    values = {"name": "api", "rate": "5/30s", "costRate": None, "inFlight": 4, "burst": 60.5, "weight": 3}
    use = {"tasks": ["embed"], "running": 1, "activeQueues": 1, "waitingQueues": 0}
    assert limit == limit | values | use
    used = {name: limit[name] for name in ("calls", "cost")}
    assert limit["queues"] == [{"name": "embed", "running": 1, "waiting": False, **used}]
    assert laravel.php("return $limits->get('unknown')") is None


def test_only_get_is_resent(laravel, node):
    node.ask("QCONF", "SET", "llm", "cost-rate", "1000/d")
    with Relay(node.port) as relay:
        connect(laravel, relay.address)
        relay.replacements = {rb"^(:0|\+OK)\r\n$": b"?\r\n"}
        for call in ("take('llm')", "charge('llm', 1)"):
            with pytest.raises(PhpError, match=r"Unavailable.*may have taken effect"):
                laravel.php(f"$limits->{call}")
        assert calls(node) == 2

        def lose_once(_):
            relay.replacements = {}
            return b"?\r\n"

        relay.replacements = {rb"(?s)^.*cost-level.*": lose_once}
        assert laravel.php("return $limits->get('llm')->name") == "llm"
        assert calls(node) == 4


def test_a_socket_that_was_closed_while_idle_loses_no_take(laravel, node):
    node.ask("QCONF", "SET", "llm", "rate", "1/d")
    connect(laravel, node.address)
    laravel.php("$limits->get('llm')")
    assert node.ask("CLIENT", "KILL", "TYPE", "normal") >= 1
    assert laravel.php("return $limits->take('llm')") == 0
