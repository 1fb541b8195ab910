"""Lists and redrives the dead letters of a prefix on a server whose bulk commands take none."""

import os
import subprocess

import pytest
from disque import Disque, Unsupported
from disque.testing import TemporaryServer
from installations import ENVIRONMENT
from processes import PATIENCE

NODE = """
const { Disque } = await import(`${process.env.DISQUE_NODE_PACKAGE}/src/index.mjs`);
const disque = new Disque(process.argv[1]);
const [{ queue }] = await disque.deadLetters('sync/*');
console.log(queue, await disque.redrive('other/*'), await disque.redrive('sync/*').catch((error) => error.name));
disque.close();
"""


def test_a_prefix_is_listed_and_its_redrive_is_refused(cleanup):
    server = cleanup.enter_context(TemporaryServer(program=os.environ["DISQUE_RELEASED_SERVER"]))
    client = cleanup.enter_context(Disque(server.address))
    client.add("sync/a", "x")
    client.nack(client.fetch("sync/a")[0].id, dead=True)
    assert [letter.queue for letter in client.dead_letters("sync/*")] == ["sync/a"]
    assert client.redrive("other/*") == 0
    with pytest.raises(Unsupported, match="such as sync/a"):
        client.redrive("sync/*")
    words = ["node", "--input-type=module", "--eval", NODE, server.address]
    assert subprocess.check_output(words, env=ENVIRONMENT, timeout=PATIENCE) == b"sync/a 0 Unsupported\n"
    assert client.redrive("sync/a") == 1
