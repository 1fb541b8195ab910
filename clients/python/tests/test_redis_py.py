"""A version of redis-py without the private attributes that the package uses."""

import asyncio
from unittest import mock

import disque
import redis.asyncio
from disque import asyncio as aio
from support import ServerTest


def without(kind, attribute):
    original = kind.__init__

    def initialize(self, **options):
        original(self, **options)
        delattr(self, attribute)

    return mock.patch.object(kind, "__init__", initialize)


class MissingAttributes(ServerTest):
    def test_the_blocking_client_names_the_unsupported_version(self):
        client = self.client(self.server())
        message = f"redis-py {redis.__version__} is not supported.* _sock"
        with without(redis.Connection, "_sock"), self.assertRaisesRegex(disque.DisqueError, message):
            client.add("q", "x")

    def test_the_asyncio_client_names_the_unsupported_version(self):
        client = aio.Disque(self.server().address)
        for name in ("_reader", "_writer"):
            message = f"redis-py {redis.__version__} is not supported.* {name}"
            with without(redis.asyncio.Connection, name), self.assertRaisesRegex(disque.DisqueError, message):
                asyncio.run(client.add("q", "x"))
