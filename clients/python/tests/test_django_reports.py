"""Django's debug page and its mail to ADMINS do not show the password."""

import json
import os
import pathlib
import subprocess
import sys
import tempfile
from unittest import mock

from disque import Disque
from servers import free_port
from support import ServerTest

SECRET = "hunter2"
PASSWORD = f"{SECRET}/?#@%41;"
SETTINGS = """
import os

SECRET_KEY, ROOT_URLCONF, ALLOWED_HOSTS, ADMINS = "key", "shop", ["*"], ["admin@example.com"]
EMAIL_BACKEND = "django.core.mail.backends.locmem.EmailBackend"
LOGGING = {{
    "version": 1,
    "handlers": {{"mail": {{"class": "django.utils.log.AdminEmailHandler", "include_html": True}}}},
    "loggers": {{"django": {{"handlers": ["mail"]}}}},
}}
INSTALLED_APPS = {apps!r}
DISQUE_URL = os.environ.get("DISQUE_URL")
TASKS = {{"default": {{"BACKEND": "disque.django.DisqueBackend", "OPTIONS": {options!r}}}}}
"""
SHOP = """
from django.http import HttpResponse
from django.tasks import task
from django.urls import path

def send():
    pass

urlpatterns = [
    path("enqueue", lambda request: HttpResponse(task(send).enqueue().id)),
    path("unrelated", lambda request: 1 / 0),
]
"""
#: Prints the page, and the text and the HTML of each mail.
VISIT = """
import django, json, sys
from django.core.servers.basehttp import ServerHandler
django.setup()
from django.core import mail
from django.test import Client, override_settings

texts, mail.outbox = [], []
for debug in (True, False):
    with override_settings(DEBUG=debug):
        client = Client(raise_request_exception=False, **ServerHandler.os_environ)  # As under runserver.
        response = client.get(sys.argv[1], headers={"accept": "text/html"})
        texts += [response.text] if debug else []
print(json.dumps(texts + [text for each in mail.outbox for text in (each.body, each.alternatives[0].content)]))
"""


class Reports(ServerTest):
    def visit(self, path, options, apps=("disque.django",)):
        root = pathlib.Path(self.enter(tempfile.TemporaryDirectory()))
        (root / "settings.py").write_text(SETTINGS.format(options=options, apps=apps))
        (root / "shop.py").write_text(SHOP)
        environment = os.environ | {"DJANGO_SETTINGS_MODULE": "settings"}
        command = [sys.executable, "-c", VISIT, path]
        return json.loads(subprocess.run(command, cwd=root, env=environment, check=True, stdout=subprocess.PIPE).stdout)

    def check_reports(self, error, *arguments):
        reports = self.visit(*arguments)
        self.assertEqual([(error in text, SECRET in text) for text in reports], [(True, False)] * 5)

    def both_forms(self, address):
        return {"url": address, "password": PASSWORD}, {"url": f"disque://:{SECRET}@{address}"}

    def test_an_error_before_the_first_use_of_the_backend(self):
        for options in self.both_forms("node"):
            self.check_reports("ZeroDivisionError", "/unrelated", options)

    def test_a_url_that_is_also_a_setting_and_in_the_environment(self):
        url = f"disque://:{SECRET}@node"
        self.enter(mock.patch.dict(os.environ, DISQUE_URL=url))
        self.check_reports("ZeroDivisionError", "/unrelated", {"url": url})

    def test_a_wrong_password(self):
        for options in self.both_forms(self.server("--requirepass", "other").address):
            self.check_reports("AccessDenied", "/enqueue", options)

    def test_an_unreachable_node_in_a_project_without_the_app(self):
        for options in self.both_forms(f"127.0.0.1:{free_port()}"):
            self.check_reports("Unreachable", "/enqueue", options, ())

    def test_invalid_options(self):
        for error, options in (
            ("disques://", {"url": f"redis://:{SECRET}@node?ssl=true"}),
            ("disques://", {"url": "node?ssl=true", "password": PASSWORD}),
            ("port number", {"url": f"disque://me:{SECRET}"}),
            ("unhashable", {"url": [f"disque://:{SECRET}@node"]}),
            ("disque://USER:@HOST", {"url": f"disque://{SECRET}@node", "password": PASSWORD}),
        ):
            with self.subTest(error):
                self.check_reports(error, "/enqueue", options)

    def test_each_form_logs_in(self):
        server = self.server("--requirepass", SECRET)
        with_secret = f"disque://:{SECRET}@{server.address}"
        self.enter(Disque(with_secret)).command("ACL", "SETUSER", "shop", "on", f">{PASSWORD}", "~*", "+@all")
        for options in (
            {"url": f"{server.address},{server.address}", "password": SECRET},
            {"url": (f"disque://shop:@{server.address}",), "password": PASSWORD},
            {"url": with_secret},
            {"url": with_secret, "password": ""},
        ):
            [page] = self.visit("/enqueue", options)
            self.assertRegex(page, "^D-")
