"""TLS settings take effect, and passwords appear in no output."""

import asyncio
import os
import pathlib
import pickle
import signal
import ssl
import subprocess
import sys
import tempfile
import traceback
from urllib.parse import urlencode

import kombu
from celery import Celery
from disque import Disque, Unreachable
from disque import asyncio as aio
from servers import PATIENCE
from support import ServerTest, pem

SECRET = "hunter2"
CA = {"ssl_ca_certs": pem("authority.crt")}
MUTUAL = {**CA, "ssl_certfile": pem("client.crt"), "ssl_keyfile": pem("client.key")}


class Clients(ServerTest):
    def check_host_name_is_verified(self, ping):
        self.trust_test_ca()
        server = self.tls_server()
        ping(f"disques://{server.address}")
        with self.assertRaisesRegex(Unreachable, "mismatch"):
            ping(f"disques://{server.wrong_address}")

    def test_blocking_client_verifies_the_host_name(self):
        self.check_host_name_is_verified(lambda url: Disque(url, rounds=1).command("PING"))

    def test_asyncio_client_verifies_the_host_name(self):
        async def ping(url):
            async with aio.Disque(url, rounds=1) as client:
                await client.command("PING")

        self.check_host_name_is_verified(lambda url: asyncio.run(ping(url)))

    def test_each_url_in_a_list_keeps_its_scheme(self):
        self.trust_test_ca()
        server = self.tls_server("--requirepass", SECRET)
        with Disque(f"disque://{server.wrong_address},disques://:{SECRET}@{server.address}", rounds=1) as client:
            client.command("PING")

    def test_errors_do_not_quote_invalid_urls(self):
        for url in ("http://:%s@h", "disque://user:%s", "disque://:%s", "disque://[%s", "disque://u:%s\uff20h"):
            with self.subTest(url):
                with self.assertRaises(ValueError) as caught:
                    Disque(url % SECRET)
                self.assertNotIn(SECRET, "".join(traceback.format_exception(caught.exception)))

    def test_command_line_does_not_print_a_url_named_as_the_worker(self):
        command = [sys.executable, "-m", "disque", "test_secrets:SECRET"]
        result = subprocess.run(command, cwd=pathlib.Path(__file__).parent, capture_output=True, text=True)
        self.assertIn("no worker", result.stderr)
        self.assertNotIn(SECRET, result.stderr)


class BrokerTls(ServerTest):
    def connect(self, url, setting):
        with Celery(broker=url, broker_use_ssl=setting).connection() as connection:
            connection.connect()

    def display(self, url):
        return repr(kombu.Connection(url))

    def test_never_falls_back_to_plain_text(self):
        self.assertRaises(Unreachable, self.connect, f"disque://{self.server().address}", True)

    def test_ca_and_client_certificate(self):
        address = self.tls_server(mutual=True).address
        self.connect(f"disque://{address}", MUTUAL)
        self.connect(f"disques://{address}", {key.removeprefix("ssl_"): value for key, value in MUTUAL.items()})
        self.connect(f"disque://{address}/0?{urlencode(MUTUAL)}", None)
        for setting in (CA, {**MUTUAL, "ssl_ca_certs": pem("stranger.crt")}):
            self.assertRaises(Unreachable, self.connect, f"disque://{address}", setting)

    def test_verification_modes(self):
        url = f"disques://{self.tls_server().wrong_address}"
        for mode in (ssl.CERT_NONE, "none", "CERT_NONE"):
            self.connect(url, {"ssl_cert_reqs": mode})
        self.connect(url, {**CA, "ssl_check_hostname": False})
        self.connect(f"{url}?ssl_check_hostname=false", CA)
        for setting in (CA, {**CA, "ssl_cert_reqs": ssl.CERT_REQUIRED}, {**CA, "ssl_cert_reqs": "optional"}):
            self.assertRaisesRegex(Unreachable, "mismatch", self.connect, url, setting)

    def test_invalid_settings_are_refused(self):
        url = f"disque://{self.server().address}"
        for setting in ({"ssl_ca_cert": "x"}, {"ssl_cert_reqs": "maybe"}, {"ssl_check_hostname": "maybe"}, "yes"):
            self.assertRaises(ValueError, self.connect, url, setting)
        self.assertRaises(ValueError, self.connect, f"{url}?ssl_password=x", None)

    def test_displayed_urls_hide_the_password(self):
        for rest in (":%s@node", "%s@node", "u:%s/x@node", "u:a@%s#@node", ":%s@node:1,other:2"):
            with self.subTest(rest):
                text = self.display(f"disque://{rest % SECRET}")
                self.assertIn("node", text)
                self.assertNotIn(SECRET, text)


class BackendTls(BrokerTls):
    def connect(self, url, setting):
        app = Celery(backend=url)
        app.conf.redis_backend_use_ssl = setting
        app.backend.disque._core.pool.rounds = 1
        app.backend.get("key")

    def display(self, url):
        return Celery(backend=url).backend.as_uri()


class CeleryApplication(ServerTest):
    def test_failover_keeps_tls_and_credentials(self):
        self.trust_test_ca()
        server = self.tls_server("--requirepass", SECRET)
        for credentials in (SECRET, f":{SECRET}", f"default:{SECRET}"):
            url = f"disques://{credentials}@{server.address}"
            with kombu.Connection(f"{url};{url}") as connection:
                connection.maybe_switch_next()
                [seed] = connection.transport.disque._core.pool.topology.seeds
                self.assertEqual((seed.tls, seed.port), (True, server.port))
                connection.connect()
                self.assertNotIn(SECRET, repr([connection, {**connection.info(), "password": None}]))

    def test_copies_of_a_connection_keep_the_credentials(self):
        url = f"disque://:{SECRET}@{self.server('--requirepass', SECRET).address}"
        with kombu.Connection(f"{url};{url}") as original:
            original.connect()
            self.assertEqual(original.as_uri(include_password=True), url)
            unpickled = pickle.loads(pickle.dumps(original))
            self.assertEqual(unpickled.alt, [url, url])
            for copy in (original.clone(), unpickled, kombu.Connection(**original.info())):
                with copy:
                    copy.connect()

    def check_worker(self, url, tls=None, *, from_environment=False):
        settings = {"broker_url": [url, url], "result_backend": url}
        settings |= {"broker_use_ssl": tls, "redis_backend_use_ssl": tls}
        temporary = tempfile.TemporaryDirectory()
        self.addCleanup(temporary.cleanup)
        directory = pathlib.Path(temporary.name)
        (directory / "tasks.py").write_text(
            f"import celery\napp = celery.Celery()\napp.conf.update({settings!r})\n"
            "@app.task(name='double')\ndef double(number): return 2 * number\n"
        )
        with (directory / "log").open("w") as log:
            worker = subprocess.Popen(
                [sys.executable, "-u", "-m", "celery", "-A", "tasks", "worker", "-c", "1", "-l", "debug"],
                cwd=directory,
                env=os.environ | ({"CELERY_RESULT_BACKEND": url} if from_environment else {}),
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self.addCleanup(worker.wait)
        self.addCleanup(os.killpg, worker.pid, signal.SIGKILL)
        with Celery() as app:
            app.conf.update(settings, broker_url=url)
            self.assertEqual(app.send_task("double", [21]).get(timeout=PATIENCE), 42)
            outputs = {}
            for command in ("stats", "conf", "report"):
                with app.connection() as connection:
                    inspect = app.control.inspect(timeout=PATIENCE, limit=1, connection=connection)
                    outputs[command] = repr(getattr(inspect, command)())
        outputs["log"] = (directory / "log").read_text()
        self.assertEqual([name for name, text in outputs.items() if SECRET in text], [])
        self.assertEqual([name for name, text in outputs.items() if "127.0.0.1" not in text], [])

    def test_worker_hides_the_password(self):
        self.check_worker(f"disque://:{SECRET}@{self.server('--requirepass', SECRET).address}")

    def test_worker_hides_a_password_without_a_colon(self):
        self.check_worker(f"disque://{SECRET}@{self.server('--requirepass', SECRET).address}")

    def test_worker_hides_an_unescaped_password_from_the_environment(self):
        address = self.server("--requirepass", f"{SECRET}/x").address
        self.check_worker(f"disque://:{SECRET}/x@{address}", from_environment=True)

    def test_worker_uses_mutual_tls_and_hides_the_key_password(self):
        address = self.tls_server("--requirepass", SECRET, mutual=True).address
        self.check_worker(f"disque://:{SECRET}@{address}", {**MUTUAL, "ssl_password": SECRET})
