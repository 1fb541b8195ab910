"""A request for TLS is followed or refused, and no refusal quotes the password."""

import pickle
import traceback
import unittest

from celery import Celery
from disque import Disque
from disque import asyncio as aio
from disque._nodes import addresses
from relay import Relay
from support import ServerTest, pem

SECRET = "hunter2"
#: No client understands the options in these.
WITH_OPTIONS = [
    f"disque://:{SECRET}@{rest}"
    for rest in (
        "node?ssl=true",
        "node:7711/0?tls=true",
        "node/?SSL=1",
        "node?ssl",
        "node?secure=true",
        "node,other?ssl=true",
        "node,disque://other?tls=true",
        "node,ssl=True",
        "node/0&ssl=true",
        "node?ssl_ca_certs=/etc/openssl@3/cert.pem",
    )
] + [f"disque://node?password={SECRET}", f"disque://node?password=a@{SECRET}", f"disque://node,password={SECRET}"]


class UrlTest(unittest.TestCase):
    def check_refusal(self, function, *arguments, naming="disques://"):
        with self.subTest(arguments):
            with self.assertRaisesRegex(ValueError, naming) as caught:
                function(*arguments)
            self.assertNotIn(SECRET, "".join(traceback.format_exception(caught.exception)))


class Clients(UrlTest):
    def test_options_in_a_url_are_refused(self):
        others = [f"redis://:{SECRET}@node?ssl=true", "node?ssl_cert_reqs=required", ["node", "other?ssl=true"]]
        for url in WITH_OPTIONS + others:
            self.check_refusal(Disque, url)
            self.check_refusal(aio.Disque, url)

    def test_a_tls_url_is_not_taken_for_a_password(self):
        for url in (f"disque://a disques://:{SECRET}@b", f"disque://a,REDISS://:{SECRET}@b"):
            self.check_refusal(Disque, url)

    def test_one_address_of_a_list_turns_tls_on_for_all(self):
        self.assertEqual([each.tls for each in addresses(["a", "disques://b", "disque://c"])], [True] * 3)

    def test_a_malformed_url_is_not_quoted(self):
        for rest in (":%s@node:x", ":%s@node:70000", ":a#%s@node:x", ":a/%s@node:x", ":a@%s@node:x", "me:1?%s"):
            self.check_refusal(Disque, f"disque://{rest % SECRET}", naming="invalid address")

    def test_ordinary_urls_are_accepted(self):
        for url, expected in {
            "node": [("node", 7711, None, False)],
            "redis://:pw@my_node.example:1/0": [("my_node.example", 1, "pw", False)],
            "rediss://me:pw@[::1]:2/?": [("::1", 2, "pw", True)],
            "disque://:a?b=c#d/e@f==@a, b": [("a", 7711, "a?b=c#d/e@f==", False), ("b", 7711, "a?b=c#d/e@f==", False)],
            "disque://disque://a@node": [("node", 7711, "//a", False)],
            "disque://:%3Fssl%3D1@node": [("node", 7711, "?ssl=1", False)],
            "disque://rediss:a,b;c/d@node": [("node", 7711, "a,b;c/d", False)],
        }.items():
            self.assertEqual([(each.host, each.port, each.password, each.tls) for each in addresses(url)], expected)


def broker(url, options=None, **settings):
    app = Celery(set_as_current=False, broker=url, broker_transport_options=options or {}, **settings)
    return app.connection().transport.disque._core.pool.topology.seeds


def backend(url, options=None):
    app = Celery(set_as_current=False, backend=url, result_backend_transport_options=options or {})
    return app.backend.disque._core.pool.topology.seeds


class CeleryUrls(UrlTest):
    def test_options_that_it_does_not_know_are_refused(self):
        for url in WITH_OPTIONS:
            self.check_refusal(broker, url)
            self.check_refusal(backend, url)
        self.check_refusal(broker, ["disque://node", "disque://other?tls=true"])

    def test_tls_among_the_transport_options_is_refused(self):
        for options in ({"ssl": True}, {"ssl_cert_reqs": 0}, {"use_tls": True}):
            self.check_refusal(broker, "disque://node", options)
            self.check_refusal(backend, "disque://node", options)

    def test_each_request_for_tls_that_it_knows_turns_tls_on(self):
        for seeds in (
            *(each("disque://node/0?ssl_cert_reqs=required") for each in (broker, backend)),
            *(each("disque://node?ssl_ca_certs=") for each in (broker, backend)),
            broker("disque://node", broker_use_ssl=True),
            broker("disque://node", broker_transport="disques"),
            broker("disques+redis://node"),
        ):
            self.assertEqual([(seed.host, seed.tls) for seed in seeds], [("node", True)])

    def test_plain_urls_and_other_transport_options_are_accepted(self):
        for each in (broker, backend):
            [seed] = each("disque://:a?b=c@node/0", {"ssl": False, "visibility_timeout": 1})
            self.assertEqual((seed.host, seed.password, seed.tls), ("node", "a?b=c", False))


class CeleryOnTheWire(ServerTest):
    """ONE and TWO stand for relays that record what Celery sends to a TLS port."""

    def setUp(self):
        self.trust_test_ca()
        port = self.tls_server("--requirepass", SECRET).port
        self.relays = {name: self.enter(Relay(port)) for name in ("ONE", "TWO")}

    def check(self, use, setting, url, **settings):
        def complete(text):
            for name, relay in self.relays.items():
                text = text.replace(name, relay.address)
            return text.replace("PASSWORD", SECRET)

        given = complete(url) if isinstance(url, str) else list(map(complete, url))
        with self.subTest(url, **settings), Celery(set_as_current=False, **{setting: given}, **settings) as app:
            try:
                use(app)
            finally:
                sent = b"".join(relay.sent for relay in self.relays.values())
                for relay in self.relays.values():
                    relay.sent.clear()
                self.assertNotIn(SECRET.encode(), sent)

    def use_broker(self, app):
        """Connect at each URL of the failover list, also with the copies that Celery's pools and processes make."""
        with app.connection() as connection:
            for _ in connection.alt or [connection.hostname]:
                connection.connect()
                for copy in (connection.clone(), pickle.loads(pickle.dumps(connection))):
                    with copy:
                        copy.connect()
                        self.assertTrue(all(seed.tls for seed in copy.transport.disque._core.pool.topology.seeds))
                connection.maybe_switch_next()

    def use_backend(self, app):
        _, (kind, arguments, options) = app.backend.__reduce__()
        for backend in (app.backend, kind(*arguments, app=app, **options)):
            with backend.disque:
                self.assertIsNone(backend.get("key"))
            self.assertNotIn(SECRET, backend.as_uri())

    def test_each_spelling_of_tls_encrypts_the_password(self):
        for url in (
            "disques://:PASSWORD@ONE",
            "disques+redis://:PASSWORD@ONE",
            "disques+disque://PASSWORD@ONE,TWO",
            "disque://:PASSWORD@ONE?ssl_cert_reqs=required",
            "disque://:PASSWORD@ONE,disques://:PASSWORD@TWO",
            "disque://:PASSWORD@ONE;disques://:PASSWORD@TWO",
            "disques://:PASSWORD@ONE;disque://:PASSWORD@TWO",
            "disque://:PASSWORD@ONE;disque://:PASSWORD@TWO?ssl_cert_reqs=required",
            "disques+redis://:PASSWORD@ONE;redis://:PASSWORD@TWO",
        ):
            self.check(self.use_broker, "broker_url", url)
            self.check(self.use_backend, "result_backend", url)

    def test_each_spelling_of_a_broker_encrypts_the_password(self):
        for url in (
            "DISQUES://:PASSWORD@ONE",
            "disque+rediss://:PASSWORD@ONE",
            "disque://:PASSWORD@ONE;DISQUES://:PASSWORD@TWO",
            "disque://:PASSWORD@ONE;disques+redis://:PASSWORD@TWO",
            "disque://:PASSWORD@ONE;disques://:PASSWORD@ONE",
            ["disque://:PASSWORD@ONE", "disques://:PASSWORD@TWO"],
        ):
            self.check(self.use_broker, "broker_url", url)
        self.check(self.use_broker, "broker_url", "disques://ONE;disque://TWO", broker_password=SECRET)

    def test_each_setting_for_tls_encrypts_the_password(self):
        url = "disque://:PASSWORD@ONE;disque://:PASSWORD@TWO"
        for value in (True, {"ssl_ca_certs": pem("authority.crt")}):
            self.check(self.use_broker, "broker_url", url, broker_use_ssl=value)
            self.check(self.use_backend, "result_backend", url, redis_backend_use_ssl=value)
        for each in (url, url.replace("disque", "redis")):
            self.check(self.use_broker, "broker_url", each, broker_transport="disques")
